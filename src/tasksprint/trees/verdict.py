"""Decides which of a call's differences the script gets, and whether the call has broken a rule."""

import os
import tempfile
from collections.abc import Container
from typing import NamedTuple

from tasksprint.trees.comparison import Comparison, Difference
from tasksprint.trees.entries import DIRECTORY, METADATA
from tasksprint.trees.private_copy import PrivateCopy
from tasksprint.trees.scope import Scope, is_below_any, parent_of, parents
from tasksprint.trees.sentry import Sentry

NOT_WRITABLE = "{!r} has been changed during the call, but is not in outputs=: add it, or write elsewhere"
OUTSIDE = "the call has written {!r}, outside the script's directory: name it or its directory in outputs=[...]"


class Verdict(NamedTuple):
    wanted: list[Difference]
    refusal: str  # The call's error, if it has broken a rule.
    discarded: str  # The first new file outside the outputs.


def verdict_on(
    found: Comparison, scope: Scope, copy: PrivateCopy, sentry: Sentry, unchanged: Container[str]
) -> Verdict:
    """The differences at the paths in `unchanged` do not count."""
    wanted, discarded = [], ""
    misused = sentry.misused_among(found.misused)
    refusal = sentry.violation or (sentry.why_unsent(misused[0]) if misused else "")
    for each in sorted(it for it in found.found.values() if it.path not in unchanged):
        name = scope.shown(each.path)
        if copy.is_writable(each.path):
            if each.seen or each.left:
                wanted.append(each)
        elif each.seen is not None:
            is_time = each.how == METADATA and each.left is not None and each.left.mode == each.seen.mode
            refusal = refusal or ("" if is_time else NOT_WRITABLE.format(name))
        elif each.left is None or each.left.kind == DIRECTORY or is_machines(each.path, scope, copy):
            continue
        elif scope.outputs is None:
            refusal = refusal or OUTSIDE.format(name)
        elif "/." not in f"/{name}":
            discarded = discarded or name
    return Verdict(wanted, refusal.encode(errors="backslashreplace").decode(), discarded)


def is_machines(path: str, scope: Scope, copy: PrivateCopy) -> bool:
    """Return whether a new path is a temporary file or a cache, in a directory that stands for the machine's."""
    first = next(each for each in (path, *parents(path)) if parent_of(each) in copy.entries)
    is_hidden, above = os.path.basename(first).startswith("."), parent_of(first)
    return not is_below_any(path, scope.roots) and (is_hidden or above in (tempfile.gettempdir(), "/tmp"))

"""``python -m tasksprint.sdk.debugging FILE_OR_MODULE[:CLASS] RUN``: one task of a node, in Python's debugger.

RUN is a file with the line that a client would send.  The debugger stops at the task's first line, and again where an
exception that nobody catches was raised.
"""

from __future__ import annotations

import json
import os
import pdb  # noqa: T100  (this is what it is for)
import sys
import traceback
from bdb import BdbQuit
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NoReturn

from tasksprint.sdk.files import File
from tasksprint.sdk.loading import load
from tasksprint.sdk.node import Node
from tasksprint.sdk.node_loop import OTHERS, Inbox, Work, made


class Nobody(Inbox):
    """There is no client that could say anything."""

    def __init__(self) -> None:
        self.cancelled = set()
        self.current = (0, 0)

    def look(self) -> None: ...


class Shown(Work):
    """What the task tells its client is for whoever debugs it."""

    def restart(self, environment: Mapping[str, str], carried: Any) -> None:
        """Do nothing: the debugger stays in this process."""

    def send(self, text: str) -> None:
        message = json.loads(text)
        if message["type"] == "log":
            print(message["text"], file=sys.stderr)


def main(where: str, file: str) -> None:
    with open(file, encoding="utf-8") as text:
        run = json.loads(text.read())
    work = Shown(Nobody(), -1)
    tasks = made(load(where, Node), work)
    call = tasks.get(run["name"]) or tasks[OTHERS]
    work.begin(run)
    inputs = [each["value"] if "value" in each else File(each["$file"]) for each in run["inputs"]]
    debug = getattr(call.__self__, "debug", None)
    if debug is None:
        call = partial(debugged, call)
    else:
        debug(debugged)  # what the user has written is called by this node
    call(*inputs, **(run["args"] or {}))


def debugged(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> NoReturn:
    """Ends this process."""
    code = 1
    try:
        print(pdb.Pdb().runcall(function, *args, **kwargs))
        code = 0
    except BdbQuit:
        pass
    except Exception as error:
        traceback.print_exc()
        pdb.post_mortem(error.__traceback__)
    sys.stdout.flush()
    os._exit(code)


if __name__ == "__main__":
    main(*sys.argv[1:])

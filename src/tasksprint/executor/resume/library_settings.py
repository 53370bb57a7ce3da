"""Digests of the settings of Python and of libraries that workers get from the script."""

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NoReturn

from tasksprint.executor.caller_code import sameness, syntax_digest
from tasksprint.executor.caller_code.imported_code import read_source
from tasksprint.worker import settings

OF_PYTHON = ("csv", "decimal", "locale")  # The other settings of the standard library change no result.
STANDARD_DIALECTS = ("excel", "excel-tab", "unix")


def of_python() -> dict[str, Any]:
    """Return the `changes.Parts` that count for every call. Importing a module changes none of them."""
    changed = {each[0]: text for text, each in settings.changed().items()}
    dialects = {name: it for name, it in settings.read_library("csv").items() if name not in STANDARD_DIALECTS}
    locales = sorted({*settings.read_library("locale").values()} - {"C"})
    found = {"csv": sorted(dialects.items()), "decimal": changed.get("decimal"), "locale": locales}
    return {f"the settings of {name} differ": found[name] for name in OF_PYTHON} | {"TZ differs": os.getenv("TZ")}


def of_packages(configured: Mapping[str, Sequence[str] | None]) -> dict[str, bytes]:
    """Return a digest for each library with settings. `configured` is from `StateSender.configured_libraries`."""
    names = (settings.MODULES & sys.modules.keys() | configured.keys()) - sys.stdlib_module_names
    found = {}
    for name in names:
        values = settings.read(name, (paths := configured.get(name, ())) or ())
        digests = sorted(_digest(each) for each in values.items())
        found[name] = _digest((digests, _effects_of_script() if paths is None else ""))
    return found


def _effects_of_script() -> str:
    source = read_source(getattr(sys.modules["__main__"], "__file__", None) or "")
    with suppress(SyntaxError, ValueError):
        return "" if source is None else syntax_digest.of_effects(source.text)
    return ""


def _digest(value: Any) -> bytes:
    try:
        return sameness.describe(value, sameness.Walk(_refuse)).digest
    except sameness.Undecidable:  # Such a setting does not reach the workers either.
        return b""


def _refuse(handle: Any) -> NoReturn:
    raise sameness.Undecidable

"""Imports a module in the way that the script has reached it, if it cannot be imported on its own.

If `app` imports `models` at its end, and `models` has `from app import db`, the import works only if it starts at
`app`. A worker starts at `models` if that has the call's function.
"""

from __future__ import annotations

import marshal
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from traceback import walk_tb

from tasksprint.worker.caller_code.user_code import Module
from tasksprint.worker.pickling import bytecode, layout


class FailedImport:
    """The import of `module`, which is still in `sys.modules`.

    `order` has the user's modules in the order in which their imports have ended in the script.
    """

    def __init__(self, module: str, error: BaseException, order: Sequence[str], codes: Mapping[str, Module]) -> None:
        self._module, self._order, self._codes = module, order, codes
        frames = (frame for frame, _ in walk_tb(error.__traceback__) if frame.f_code.co_name == "<module>")
        # The modules whose imports the error has ended, from the outermost.
        self._failed = [name for each in frames if (name := each.f_globals.get("__name__")) in order]

    def start_of_cycle(self) -> str:
        """Return a module that was imported inside another here, but around it in the script, or ""."""
        ends = list(map(self._order.index, self._failed))
        later = [end for at, end in enumerate(ends) if end > min(ends[: at + 1])]
        return self._order[max(later)] if later else ""

    def importer(self, direct: Collection[str]) -> str:
        """Return the one of the script's `direct` imports that has led to the failed modules, or ""."""
        later = self._order[self._order.index(self._failed[-1]) + 1 :] if self._failed else ()
        first = next((name for name in self._depending(later) if name in direct), "")
        return "" if first in sys.modules else first

    def succeeds_from(self, start: str) -> bool:
        """Replace the module by one that is imported after `start`, and return whether that has worked.

        A module that the first try has completed runs again too if it refers to one that has failed.
        """
        with suppress(Exception, SystemExit):
            names = list(sys.modules)
            for name in {self._module, *self._depending(names[names.index(self._module) :])}:
                package, _, last = name.rpartition(".")
                del sys.modules[name]
                layout.own_dict(sys.modules.get(package)).pop(last, None)
            import_module(start)
            import_module(self._module)
            return True
        return False

    def _depending(self, names: Iterable[str]) -> Iterator[str]:
        """Yield the modules that import a failed one, or one that was yielded before."""
        found = set(self._failed)
        for name in (it for it in names if it in self._codes and self._codes[it].code):
            package = name.rpartition(".")[0] if self._codes[name].folders is None else name
            if found & bytecode.direct_imports(marshal.loads(self._codes[name].code), package):
                found.add(name)
                yield name

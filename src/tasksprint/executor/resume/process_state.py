"""The variables, packages, modules and programs of the script's process, of which a worker reports only the names."""

import os
import re
import shutil
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from xxhash import xxh3_128_digest

from tasksprint.executor.caller_code import reach, script_packages, syntax_digest, variable_kinds, variables
from tasksprint.executor.caller_code.imported_code import compiled, read_source
from tasksprint.observer.events import stamp_of
from tasksprint.pickling import bytecode
from tasksprint.pickling.module_locations import location_of
from tasksprint.trees.scope import BYTECODE
from tasksprint.worker.asked_variables import EVERY
from tasksprint.worker.packages import distributions
from tasksprint.worker.packages.distributions import Distribution, normalized
from tasksprint.worker.uses import facts
from tasksprint.worker.uses.facts import Fact
from tasksprint.worker.uses.files import DIGESTED_BYTES


class ProcessState:
    """The state at an Executor's first call, which is what its workers get. Any thread may use it."""

    def __init__(self, given: Mapping[str, str], required: list[str], settings: Mapping[str, bytes]) -> None:
        """It takes `environment=`, the lines of `requirements=`, and a digest of the settings of each library."""
        self._variables, self._required, self._settings = {**os.environ, **given}, required, settings
        self._installed = distributions.installed()
        self._packages: dict[bytes, Any] = {}

    def completed(self, fact: Fact) -> Fact:
        """Return a worker's fact with the script's state."""
        kind, name, told = fact
        if kind == facts.MODULE:
            is_of_call, of_file, is_seen = told
            return kind, name, (is_of_call, _of_module(name.decode(), of_file, with_data=not is_seen))
        return kind, name, (told, self._state(kind, name, told))

    def difference(self, fact: Fact, *, is_dynamic: bool) -> str:
        """Return why a completed fact does not hold any more, or "". `is_dynamic` is that of the call's description."""
        (kind, name, (told, then)), shown = fact, os.fsdecode(fact[1])
        if kind == facts.MODULE:
            # The key covers what the code names of a module that was imported for it.
            parts = slice(None if told or is_dynamic else 2)
            now = then and _of_module(shown, None, with_data=then[0] is not None)
            return "" if then and now and then[parts] == now[parts] else f"the module {shown} has changed"
        if then == (now := self._state(kind, name, told)):
            return ""
        if kind == facts.VARIABLE:
            return f"the variable {min(then.items() ^ now.items())[0] if name.endswith(EVERY) else shown} differs"
        if kind == facts.PROGRAM:
            return f"the program {os.path.basename(shown)} has changed"
        return f"the package {shown} has changed" if then[0] != now[0] else f"the settings of {shown} differ"

    def _state(self, kind: int, name: bytes, told: Any) -> Any:
        if kind == facts.PROGRAM:
            return self._of_program(os.fsdecode(name))
        if kind == facts.PACKAGE:
            if name not in self._packages:
                self._packages[name] = self._of_package(module := name.decode()), self._settings_of(module)
            return self._packages[name]
        if name.endswith(EVERY):
            names = (each for each in self._variables if each.startswith(os.fsdecode(name.removesuffix(EVERY))))
            return {each: self._of_variable(each) for each in names if self._counts(each)}
        is_asked_for = told and not name.startswith(b"TASKSPRINT_")
        return self._of_variable(os.fsdecode(name)) if is_asked_for or self._counts(os.fsdecode(name)) else None

    # --- Variables and programs ---

    def _of_variable(self, name: str) -> bytes | None:
        value = self._variables.get(name)
        return None if value is None else xxh3_128_digest(os.fsencode(value))

    def _counts(self, name: str) -> bool:
        """Return whether a variable counts although the user's own code has not asked for it."""
        value = self._variables.get(name)
        return variable_kinds.counts(name, value, is_assigned=value != variables.at_start().get(name))

    def _of_program(self, path: str) -> Any:
        """Describe what a search finds under the program's name. The file that was started is an input besides."""
        found = shutil.which(os.path.basename(path), path=self._variables.get("PATH", os.defpath))
        stamp = None if found is None else stamp_of(os.fsencode(found))
        return stamp and (stamp.size, stamp.modified_ns)

    # --- Packages ---

    def _settings_of(self, module: str) -> list[bytes]:
        return [it for name, it in sorted(self._settings.items()) if name.partition(".")[0] in (module, "")]

    def _of_package(self, module: str) -> Any:
        if (place := location_of(module)) is None:  # Only `requirements=` can have provided it.
            return None, self._required_of(lambda name: name == normalized(module) or name not in self._installed)
        own = self._installed.get(normalized(module))
        is_only = own is not None and module in own.modules()
        names = [normalized(module)] if is_only else self._providers.get(module.partition(".")[0], [])
        if not names:
            return facts.digest_of(file := os.fsencode(place.file), 0, (stamp_of(file) or [0, 0])[1]), []
        return [_of_distribution(self._installed[name]) for name in names], self._required_of(names.__contains__)

    def _required_of(self, is_wanted: Callable[[str], bool]) -> list[str]:
        """Return the lines of `requirements=` that may give a worker another version than the script's."""
        repeated = script_packages.repeated_by(self._required).values() if self._required else ()
        lines = (each for index, each in enumerate(self._required) if index not in repeated)
        return sorted(each for each in lines if is_wanted(normalized(re.split(r"[^\w.-]", each)[0])))

    @cached_property
    def _providers(self) -> dict[str, list[str]]:
        found = defaultdict[str, list[str]](list)
        for name, package in sorted(self._installed.items()):
            for top in {each.partition(".")[0] for each in package.modules()}:
                found[top].append(name)
        return found


def _of_distribution(package: Distribution) -> Any:
    """One that has not come from an index may have been built again with the same version."""
    is_released = script_packages.origin(package) is None
    return package.version, "" if is_released else package.record, sorted(_edited_files(package))


def _edited_files(package: Distribution) -> Iterator[tuple[str, str]]:
    listed, folder = stamp_of(os.fsencode(f"{package.path}/RECORD")), os.path.dirname(package.path)
    if listed is None:
        return
    for name, (checksum, _) in package.files().items():
        with suppress(OSError):
            is_young = name.endswith(".py") and os.stat(f"{folder}/{name}").st_mtime_ns > listed.modified_ns
            if is_young and (now := distributions.checksum(f"{folder}/{name}")) != checksum:
                yield name, now


def _of_module(name: str, of_file: bytes | None, *, with_data: bool) -> Any:
    """Describe one of the user's modules. Return None if its file lacks the digest that the worker has seen.

    A package from outside the script's directory is sent with its data, whose uses the observer leaves out.
    """
    place = location_of(name)
    source = None if place is None else read_source(place.file)
    if place is None or source is None or of_file not in (None, xxh3_128_digest(source.text)):
        return None
    if (code := compiled(source, place.file)) is None:
        return None
    argv = None if reach.OF_ARGV.isdisjoint(bytecode.names_in(code)) else sys.argv[1:]
    data = [each for folder in place.folders or () for each in _data_in(os.fsencode(folder))] if with_data else None
    return data, syntax_digest.of_effects(source.text), syntax_digest.of_code(code), argv


def _data_in(top: bytes) -> Iterator[tuple[bytes, bytes | int]]:
    for folder, inner, names in os.walk(top):
        inner[:] = sorted(each for each in inner if each != BYTECODE.encode() and not each.startswith(b"."))
        for path in (os.path.join(folder, each) for each in sorted(names) if not each.endswith(b".py")):
            if (stamp := stamp_of(path)) is not None and stamp.is_file:
                state = facts.digest_of(path, 0, stamp.size) if stamp.size <= DIGESTED_BYTES else stamp.modified_ns
                yield os.path.relpath(path, top), state

"""Keeps the random data of a module consistent, by taking all related parts of it from the script.

`own_values` decides for each field. That alone would mix two imports: a worker would keep its own `uuid4()` but get the
script's dict with that as a key, or would get those of a list of dice on which two fresh imports happen to agree. If a
global gets something from the script that no change by the script explains, then so do all varying fields in it, and in
the globals that share a statement with it. The result is what a `fork` gives.

Programs rely on each worker having its own process id, scratch directory or random name, however. Such a *name* gives
way only if the script's has arrived as a key or as a member of a set.
"""

from __future__ import annotations

import ast
import os
from collections.abc import Iterable, Iterator
from pathlib import PurePath
from typing import Any, NamedTuple

from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling.layout import Route, Step, library_name

NAME_CHARS = 6  # A shorter random string is taken for data.


class Kept(NamedTuple):
    """A field that differs in each import, and the worker's value, which it still has."""

    holder: int
    step: Step
    value: Any


class RelatedValues:
    def __init__(self, code: UserCode) -> None:
        self._code = code
        self.kept: dict[Route, Kept] = {}
        # The fields that have the script's value, perhaps by chance, and whether that has replaced a name as a key.
        self.unexplained: dict[Route, bool] = {}
        self.overruled: set[Route] = set()
        self.names: dict[str, str] = {}  # For each global that is a name, the worker's text and the script's.

    def is_renamed(self, own: Any, other: Any) -> bool:
        """Return whether two texts or paths differ only in such a name, which shows that nothing has assigned them."""
        is_text = type(own) is type(other) and issubclass(type(own), str | PurePath)
        return is_text and any(str(own).replace(*each) == str(other) for each in self.names.items())

    def overrule(self, *, is_local: bool) -> list[Kept]:
        """Return the kept fields that must get the script's value after all."""
        starts, self.unexplained = self.unexplained, {}
        if not (starts and self.kept):
            return []
        groups = [each for module in self._code.modules for each in _groups(module)]
        data = [each for each, kept in self.kept.items() if not is_name(kept.value)]
        routes = _reached(filter(starts.get, starts), list(self.kept), groups) | _reached(starts, data, groups)
        if not is_local and any(_is_path(self.kept[each].value) for each in routes):  # The script's would not exist.
            return []
        self.overruled.update(routes)
        for each in routes:
            self.names.pop(str(self.kept[each].value), None)
        return list(map(self.kept.pop, routes))


def _reached(starts: Iterable[Route], fields: list[Route], groups: list[set[Route]]) -> set[Route]:
    """Return those of the fields whose globals are linked to one of the starts, directly or through each other."""
    waiting, left = list({each[:2] for each in starts}), {each[:2] for each in fields}
    left.difference_update(waiting)
    for top in waiting:
        found = left.intersection(it for each in groups if top in each for it in each)
        left -= found
        waiting += found
    return {each for each in fields if each[:2] not in left}


def is_name(value: Any) -> bool:
    """Return whether a value that differs in each import may identify this process, or something that it owns."""
    if type(value) is tuple:
        return any(map(is_name, value))
    if type(value) is int:
        return value == os.getpid()
    is_text = type(value) is str and (len(value) >= NAME_CHARS or str(os.getpid()) in value)
    return is_text or issubclass(type(value), PurePath) or library_name(type(value)) == "UUID"


def _is_path(value: Any) -> bool:
    return issubclass(type(value), str | PurePath) and os.path.isabs(value)


def _groups(module: str) -> Iterator[set[Route]]:
    """Yield the globals that each statement of a module uses, and each imported one with its origin."""
    from tasksprint.worker.caller_code.machine_queries import parsed

    tree, origins = parsed(module)
    body = tree.body if tree else []
    definitions = {each.name: each for each in body if isinstance(each, ast.FunctionDef | ast.ClassDef)}
    yield from (set[Route]([(module, name), origin]) for name, origin in origins.items())
    for statement in body:
        nodes, uncalled, found = list(_at_import(statement)), dict(definitions), set[Route]()
        for node in nodes:
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in uncalled:
                nodes += ast.walk(uncalled.pop(node.func.id))
            elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in origins:
                found.add((".".join(filter(None, origins[node.value.id])), node.attr))
            elif isinstance(node, ast.Name | ast.FunctionDef | ast.ClassDef):
                found.add((module, node.id if isinstance(node, ast.Name) else node.name))
        yield found


def _at_import(node: ast.AST) -> Iterator[ast.AST]:
    yield node
    is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    for child in ast.iter_child_nodes(node):
        yield from () if is_function and isinstance(child, ast.stmt) else _at_import(child)

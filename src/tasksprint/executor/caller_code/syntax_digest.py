"""A digest of a code object that is the same on every version of Python, because it is taken from the syntax tree.

Comments, docstrings, layout, line numbers and file names do not count. Digests are stored, so these rules must stay as
they are. `ast.dump` would not do, since its text changes whenever Python gives a node another field.
"""

import ast
import hashlib
import os
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from importlib.util import MAGIC_NUMBER
from types import CodeType
from typing import Any

from tasksprint.pickling import sources, translation
from tasksprint.pickling.sources import Identity

CODES_KEPT = 2_000
OF_BYTECODE = "bytecode "  # The digest of code without a source begins with this. It holds only for this Python.
_STANDARD = os.path.dirname(os.__file__) + "/"
_IGNORED = frozenset(["ctx", "kind", "type_comment", "type_ignores"])
_DOCUMENTED = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


@lru_cache(CODES_KEPT)
def of_code(code: CodeType) -> str:
    """Return the digest of a module, or of a function without its name, decorators, defaults and annotations."""
    if is_standard(code):
        return code.co_qualname
    source = None if translation.is_generated(Identity.of(code)) else sources.source_of(code, may_assume=False)
    if source is not None:
        with suppress(SyntaxError, RecursionError):  # The compiler accepts deeper trees than the module `ast`.
            tree = sources.tree_of(source, code.co_qualname)
            if not isinstance(tree, ast.Module | ast.Lambda):
                tree.name = ""
            return _hashed([*code.co_freevars, f"optimize={source.optimize}", *_words(tree)])
    return OF_BYTECODE + _hashed([MAGIC_NUMBER.hex(), _text_of(code)])


def of_effects(text: bytes) -> str:
    """Return the digest of the statements by which importing a module may change other modules. Raises SyntaxError.

    Those are its calls and its assignments to attributes or items, with the assignments of the names that they read.
    """
    statements = [each for each in ast.parse(text).body if not isinstance(each, _DOCUMENTED) and not _is_guard(each)]
    effects = [each for each in statements if any(map(_is_effect, ast.walk(each)))]
    read = {it for each in effects for it in _names(each, ast.Load)}
    counted = (each for each in statements if each in effects or not read.isdisjoint(_names(each, ast.Store)))
    return _hashed([word for each in counted for word in _words(each)])


def _is_guard(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.If) and "__name__" in _names(statement.test, ast.Load)


def _is_effect(node: ast.AST) -> bool:
    if isinstance(node, ast.Attribute | ast.Subscript):
        return not isinstance(node.ctx, ast.Load)
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Call)


def _names(tree: ast.AST, use: type) -> set[str]:
    return {each.id for each in ast.walk(tree) if isinstance(each, ast.Name) and isinstance(each.ctx, use)}


def is_standard(code: CodeType) -> bool:
    """Return whether code belongs to Python itself. It changes with each version, and is taken to do the same."""
    return code.co_filename.startswith((_STANDARD, "<frozen ")) and "-packages/" not in code.co_filename


def _hashed(words: list[str]) -> str:
    return hashlib.sha256(" ".join(words).encode(errors="backslashreplace")).hexdigest()[:32]


def _words(tree: ast.AST) -> Iterator[str]:
    """Describe a tree. A field that is empty is left out, as an earlier Python may lack it."""
    waiting: list[Any] = [tree]  # A long sum is too deep for recursion.
    while waiting:
        match waiting.pop():
            case ast.Constant(value) | ast.MatchSingleton(value):
                yield _text_of(value)
            case ast.AST() as node:
                fields = {name: each for name, each in ast.iter_fields(node) if name not in _IGNORED}
                if isinstance(node, _DOCUMENTED) and ast.get_docstring(node, clean=False) is not None:
                    fields["body"] = node.body[1:]
                names = sorted(name for name, each in fields.items() if each)
                yield f"{type(node).__name__}({','.join(names)})"
                waiting += map(fields.get, names)
            case list(items):
                yield f"[{len(items)}]"
                waiting += items
            case other:
                yield ascii(other)


def _text_of(value: Any) -> str:
    """Describe code or a constant without its file, its line numbers, or an order that depends on the hash seed."""
    if type(value) is CodeType:
        names = value.co_names, value.co_varnames, value.co_freevars, value.co_cellvars
        signature = value.co_argcount, value.co_posonlyargcount, value.co_kwonlyargcount, value.co_flags
        return _text_of((value.co_code, value.co_exceptiontable, value.co_consts, names, signature))
    if type(value) is tuple:
        return f"({','.join(map(_text_of, value))})"
    if type(value) is frozenset:
        return f"{{{','.join(sorted(map(_text_of, value)))}}}"
    return hex(value) if type(value) is int else ascii(value)  # `repr` refuses a very long integer.

"""Finds the source of a code object, and compiles such a source on any version of Python.

A text counts as the source only if compiling it gives the same code, because a file may have been edited since. The
source of a function is its own `def` or `lambda`, and needs nothing else of its file: the code's qualified name and its
free variables say all that the compiler has taken from the enclosing scopes.
"""

import __future__

import ast
import dis
import linecache
import os
import sys
import tokenize
import warnings
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from importlib.machinery import SourceFileLoader
from importlib.util import cache_from_source, decode_source
from itertools import islice
from types import CodeType
from typing import Any, NamedTuple, cast

from tasksprint.observer.muting import unobserved
from tasksprint.pickling.module_locations import is_user_path

MODULE, LAMBDA = "<module>", "<lambda>"
FUTURE_FLAGS = __future__.annotations.compiler_flag
TEXTS_KEPT = 256
_IGNORE_ALL: Any = [("ignore", None, Warning, None, 0)]
_LOAD_CONST = dis.opmap["LOAD_CONST"]

type Span = tuple[int | None, int | None, int | None, int | None]  # As in `co_positions`.
type Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda


class Source(NamedTuple):
    """The text of a module, or of one function. This is part of stored code."""

    text: str
    line: int = 1  # The number of the text's first line.
    optimize: int = sys.flags.optimize


class Identity(NamedTuple):
    """What a code object has that its source does not show. This is part of stored code."""

    file: str
    qualname: str
    first_line: int  # That of its first decorator, if it has one.
    freevars: Sequence[str]
    flags: int  # Those of `from __future__`.

    @classmethod
    def of(cls, code: CodeType) -> Identity:
        flags = code.co_flags & FUTURE_FLAGS
        return cls(code.co_filename, code.co_qualname, code.co_firstlineno, code.co_freevars, flags)


class Compiled:
    """A source, and the code that this Python has made of it."""

    def __init__(self, code: CodeType, source: Source, *, is_assumed: bool = False) -> None:
        """It `is_assumed` if only the time and size of a file say that the two belong together."""
        self.code, self.source, self.is_assumed = code, source, is_assumed

    @cached_property
    def parents(self) -> dict[str, list[tuple[CodeType, CodeType]]]:
        """For each qualified name, the code objects inside this one that have it, each with the one that holds it."""
        found, waiting = defaultdict(list), [self.code]
        for parent in waiting:
            for each in (it for it in parent.co_consts if type(it) is CodeType):
                found[each.co_qualname].append((each, parent))
                waiting.append(each)
        return dict(found)

    @cached_property
    def _lines(self) -> list[str]:
        return self.source.text.split("\n")

    def twin_of(self, code: CodeType) -> tuple[CodeType, Span | None] | None:
        """Return the code in this one that equals `code`, even if its lines have moved, and its place in the text."""
        if self.code.co_qualname == code.co_qualname and self.code == code:
            return self.code, None
        named = self.parents.get(code.co_qualname, ())
        for each, parent in sorted(named, key=lambda it: abs(it[0].co_firstlineno - code.co_firstlineno)):
            if each == _moved(code, each.co_firstlineno - code.co_firstlineno) and (span := span_of(each, parent)):
                return each, span
        return None

    def cut(self, code: CodeType, span: Span | None) -> Source | None:
        """Return the source of this code object, or of one inside it."""
        if span is None:
            return self.source
        first, last, start, end = span
        if first is None or last is None:
            return None
        lines = self._lines[first - self.source.line : last - self.source.line + 1]
        if code.co_name == LAMBDA:
            if start is None or end is None:  # Python runs with `-X no_debug_ranges`.
                return None
            lines[-1] = lines[-1].encode()[:end].decode()  # Columns count the bytes of UTF-8.
            lines[0] = " " * start + lines[0].encode()[start:].decode()
        return self.source._replace(text="\n".join(lines), line=first)


_compiled: dict[str, dict[Source, Compiled]] = {}  # By file.
_texts: dict[str, dict[bytes, None]] = {}  # By file, the contents that it has had.


def remember_text(file: str, content: bytes) -> None:
    """Keep the content of a file, which may be edited before one of its functions is pickled."""
    _texts.setdefault(file, {})[content] = None


def remember(code: CodeType, source: Source, *, is_assumed: bool = False) -> None:
    """Note the source of a code object, and so of all that are inside it."""
    _compiled.setdefault(code.co_filename, {})[source] = Compiled(code, source, is_assumed=is_assumed)


def source_of(code: CodeType, *, may_assume: bool = True) -> Source | None:
    """Return the source of a function or module, or None if no text is known to be that."""
    known = [each for each in [*_compiled.get(code.co_filename, {}).values()] if may_assume or not each.is_assumed]
    if not (found := _search(code, reversed(known)) or find_in_files(code)):
        return None
    compiled, twin, span = found
    source = compiled.cut(twin, span)
    return source and source._replace(line=source.line + code.co_firstlineno - twin.co_firstlineno)


def find_in_files(code: CodeType) -> tuple[Compiled, CodeType, Span | None] | None:
    """Return the compiled file or cell that has this code, and the result of its `twin_of`."""
    return _search(code, _compiled_files(code))


def _search(code: CodeType, candidates: Iterator[Compiled]) -> tuple[Compiled, CodeType, Span | None] | None:
    return next(((each, *twin) for each in candidates if (twin := each.twin_of(code))), None)


def _compiled_files(code: CodeType) -> Iterator[Compiled]:
    file, flags = code.co_filename, code.co_flags & FUTURE_FLAGS
    if installed := _installed(file):
        yield installed
    # The interactive interpreter and `python -c` keep their input by code object.
    typed = "".join(linecache._getlines_from_code(code))  # type: ignore[attr-defined]
    for text in filter(None, [typed, *texts_of(file)]):
        yield from filter(None, [compiled_text(text, file, flags)])
        if code.co_name != MODULE:
            statement = statement_at(text, code.co_firstlineno)
            yield from filter(None, [statement and compiled_text(statement, file, flags)])


def texts_of(file: str) -> list[str]:
    """Return the texts that a file or a notebook's cell is known to have had."""
    texts = []
    for content in [*_texts.get(file, ())]:
        with suppress(SyntaxError, ValueError):
            texts.append(decode_source(content))
    if len(entry := linecache.cache.get(file, ())) > 1:
        texts.append("".join(entry[2]))  # type: ignore[misc]
    return list(dict.fromkeys(filter(None, [*texts, _read(file)])))


@unobserved()
def _read(file: str) -> str:
    with suppress(OSError, SyntaxError, ValueError):
        if os.path.isfile(file):  # A script may have come from a pipe.
            with tokenize.open(file) as stream:
                return stream.read()
    return ""


@lru_cache(TEXTS_KEPT)
@unobserved()
def _installed(file: str) -> Compiled | None:
    """Return a library's file with the code from its bytecode cache, since compiling a large one is slow."""
    with suppress(Exception):
        if not is_user_path(file, 0) and os.path.exists(cache_from_source(file)) and (text := _read(file)):
            code: Any = SourceFileLoader("", file).get_code("")
            return Compiled(code, Source(text))
    return None


@lru_cache(TEXTS_KEPT)
def compiled_text(text: str, file: str, flags: int = 0) -> Compiled | None:
    with suppress(SyntaxError, ValueError, RecursionError):
        return Compiled(_compile(text, file, flags | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), Source(text))
    return None


def statement_at(text: str, line: int) -> str:
    """Return one top-level statement at its place. IPython compiles each alone, which changes the bytecode."""
    with suppress(SyntaxError, ValueError, RecursionError, StopIteration):
        statements = _compile(text, "", ast.PyCF_ONLY_AST).body
        node = next(each for each in statements if line <= each.end_lineno)
        first: int = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
        return "\n" * (first - 1) + "\n".join(text.split("\n")[first - 1 : node.end_lineno])
    return ""


def _compile(source: str | ast.Module, file: str, flags: int, optimize: int = -1) -> Any:
    """Compile without warnings, which the user has already seen."""
    filters, warnings.filters = warnings.filters, _IGNORE_ALL  # `catch_warnings` would repeat all earlier warnings.
    try:
        return compile(source, file, "exec", flags, dont_inherit=True, optimize=optimize)
    finally:
        warnings.filters = filters


def _moved(code: CodeType, lines: int) -> CodeType:
    if not lines:
        return code
    constants = tuple(_moved(each, lines) if type(each) is CodeType else each for each in code.co_consts)
    return code.replace(co_firstlineno=code.co_firstlineno + lines, co_consts=constants)


def span_of(code: CodeType, parent: CodeType) -> Span | None:
    """Return the place of a function's definition, which is that of the instruction that loads its code."""
    index, data = next(at for at, each in enumerate(parent.co_consts) if each is code), parent.co_code
    wanted = bytes([_LOAD_CONST, index & 0xFF])
    if index > 0xFF:
        wanted = bytes([dis.EXTENDED_ARG, index >> 8 & 0xFF]) + wanted
    at = -1
    while (at := data.find(wanted, at + 1)) >= 0:
        if at % 2 == 0 and (index > 0xFFFF) == (at > 0 and data[at - 2] == dis.EXTENDED_ARG):
            return next(islice(parent.co_positions(), at // 2, None))
    return None


# --- From the source to the code ---


def tree_of(source: Source, qualname: str) -> ast.Module | Function:
    """Return the syntax tree, without the parts of a function that its enclosing scope evaluates."""
    if qualname == MODULE:
        module: ast.Module = _compile(source.text, "", ast.PyCF_ONLY_AST)
        return module
    node: Any
    if qualname.endswith(LAMBDA):
        node = _compile(f"(\n{source.text}\n)", "", ast.PyCF_ONLY_AST).body[0].value
    elif source.text[0] in " \t":
        node = _compile(f"if 1:\n{source.text}", "", ast.PyCF_ONLY_AST).body[0].body[0]
    else:
        node = _compile(f"\n{source.text}", "", ast.PyCF_ONLY_AST).body[0]
    is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
    if not is_function or getattr(node, "name", LAMBDA) != qualname.rpartition(".")[2]:
        raise SyntaxError("it is no `def` or `lambda`")  # Python makes functions of annotations too.
    parameters = node.args
    parameters.defaults, parameters.kw_defaults = [], [None] * len(parameters.kwonlyargs)
    for each in ast.walk(parameters):
        if isinstance(each, ast.arg):
            each.annotation = None
    if not isinstance(node, ast.Lambda):
        node.decorator_list, node.returns, node.type_params = [], None, []
    return cast(Function, ast.increment_lineno(node, source.line - 2))


def compile_source(source: Source, identity: Identity) -> CodeType:
    """Return this Python's code for a source. Raises SyntaxError."""
    node = tree_of(source, identity.qualname)
    if isinstance(node, ast.Module):
        return cast(CodeType, _compile(source.text, identity.file, identity.flags, source.optimize))
    if not isinstance(node, ast.Lambda) and identity.first_line < node.lineno:
        line = identity.first_line
        node.decorator_list = [ast.Constant(None, lineno=line, end_lineno=line, col_offset=0, end_col_offset=0)]
    module, depth = _in_scopes(node, identity)
    code: CodeType = _compile(ast.fix_missing_locations(module), identity.file, identity.flags, source.optimize)
    for _ in range(depth):
        code = next(each for each in code.co_consts if type(each) is CodeType)
    if code.co_freevars != tuple(identity.freevars):
        raise SyntaxError("it would use other variables of the enclosing function")
    return code.replace(co_qualname=identity.qualname)


def _in_scopes(node: Function, identity: Identity) -> tuple[ast.Module, int]:
    """Return a module that has the function inside its classes and functions, and the number of those scopes plus 1."""
    statement: ast.stmt = ast.Expr(node) if isinstance(node, ast.Lambda) else node
    names = identity.qualname.replace(".<locals>", "()").split(".")
    unbound = [ast.arg(name) for name in identity.freevars]
    for name in reversed(names[:-1]):
        if name.endswith(("()", ">")):
            statement = ast.FunctionDef(name.removesuffix("()"), ast.arguments(args=unbound), [statement])
            unbound = []
        else:
            statement = ast.ClassDef(name, body=[statement])
    # A type parameter or the variable of a comprehension belongs to a scope that the qualified name does not show.
    body = [ast.Global([names[0].removesuffix("()")]), statement]
    return ast.Module([ast.FunctionDef("", ast.arguments(args=unbound), body)]), len(names) + 1

"""Finds the variables into which the script's code puts something that it has computed with `hash`.

It follows a result through variables, containers and the user's functions, but not through tests. Whether a text was
hashed shows only when the code runs (`mirror.copies.text_hashes`). A cache does not count, because a worker that misses
an entry computes it again.
"""

from inspect import CO_OPTIMIZED
from types import CodeType, ModuleType
from typing import Any, NamedTuple

from tasksprint.mirror.reading.resolved_paths import Code, by_parameter, is_user_scope
from tasksprint.pickling import bytecode, effects
from tasksprint.pickling.effects import ASSIGNS, CALLS, DEFINITION, DROPS, READS, RETURNS, TESTS, Effect, Path

FUNCTIONS_MAX = 2_000
_FILLING = frozenset(["add", "append", "extend", "insert", "setdefault", "sort", "update"])
_APPLYING = frozenset(["filter", "map", "max", "min", "sort", "sorted"])  # They call a function that they are given.


class _Outcome(NamedTuple):
    """What a function does with hashes."""

    returns: bool = False
    parameters: frozenset[str] = frozenset()  # The objects into which it puts some.


def hashed_globals(running: list[Code]) -> set[tuple[str, str]]:
    """Return the module and the name of each such variable that is a global."""
    flow = _Flow()
    for each in running:
        flow.follow(each)
    return flow.found


class _Flow:
    def __init__(self) -> None:
        self.found: set[tuple[str, str]] = set()
        self._outcomes: dict[tuple[Any, ...], _Outcome] = {}

    def follow(self, code: Code, given: frozenset[str] = frozenset()) -> _Outcome:
        """Read some code. `given` has the parameters that may get a hash."""
        if (key := (*code.key, given)) in self._outcomes or len(self._outcomes) > FUNCTIONS_MAX:
            return self._outcomes.get(key, _Outcome())
        self._outcomes[key] = _Outcome()  # It may be recursive.
        variables, filled, returns, hashed_line = set(given), set[str](), False, 0
        inner_lines = {it.co_firstlineno for it in code.code.co_consts if self._is_hashing_inner(it, code)}
        for effect in code.effects:
            action, path, lines, _, arguments, _ = effect
            targets, returns_hash = self._of_call(code, effect, variables)
            has_inner = (DEFINITION,) in (path, *arguments) and not inner_lines.isdisjoint(lines)
            used = arguments if action == ASSIGNS else (path, *arguments)
            if returns_hash or has_inner or any(self._is_hashed(code, each, variables) for each in used):
                hashed_line = max(hashed_line, lines.stop - 1)
            # A statement's target comes before its value in the source, and after it among the effects.
            if lines.start <= hashed_line:
                returns |= action == RETURNS or bytecode.has_operation(code.code, "YIELD_VALUE")
                targets += [path] * _stores(code, effect)
            elif action in (ASSIGNS, DROPS, RETURNS):
                hashed_line = 0
            for each in targets:
                is_rebound = each == path and not path[1:]
                for alias in [each] if is_rebound else _aliases(code, each):
                    self._mark(code, alias, variables)
                    filled.update(() if is_rebound else alias[:1])
        self._outcomes[key] = _Outcome(returns, frozenset(filled.intersection(effects.parameters(code.code))))
        return self._outcomes[key]

    def _is_hashing_inner(self, inner: Any, outer: Code) -> bool:
        """Return whether a constant is a generator expression or a lambda whose values may come from `hash`."""
        is_expression = type(inner) is CodeType and inner.co_name in ("<genexpr>", "<lambda>")
        return is_expression and self.follow(Code(inner, outer.scope)).returns

    def _is_hashed(self, code: Code, path: Path, variables: set[str]) -> bool:
        if (name := path[0]) in code.local_variables:
            return name in variables
        is_builtin = name == "hash" and code.scope.get(name, hash) is hash
        return is_builtin or (code.scope.get("__name__"), name) in self.found

    def _of_call(self, code: Code, call: Effect, variables: set[str]) -> tuple[list[Path], bool]:
        """Return the objects into which a call of the user's function puts hashes, and whether it returns one."""
        if call.action == ASSIGNS and type(call.path[-1]) is tuple:
            call = call._replace(path=(*call.path[:-1], "__setitem__"), arguments=call.arguments[::-1])
        elif call.action not in (CALLS, DROPS):
            return [], False
        if call.path[-1] in _APPLYING:
            applied = (code.callee(Effect(CALLS, each, call.lines)) for each in call.arguments)
            if any(each and is_user_scope(each.scope) and self.follow(each).returns for each in applied):
                return [call.path] * (call.path[-1] in _FILLING), True
        if not (callee := code.callee(call)) or not is_user_scope(callee.scope):
            return [], False
        is_method = callee.code.co_varnames[:1] in (("self",), ("cls",))
        receiver = () if callee.code.co_name == "__init__" else call.path
        paths = by_parameter(callee.code, [receiver] * is_method + [*call.arguments], call.keywords)
        given = frozenset(name for name, it in paths.items() if it and self._is_hashed(code, it, variables))
        outcome = self.follow(callee, given)
        targets = [paths[name] for name in outcome.parameters & paths.keys()]
        return [*filter(None, targets)], outcome.returns or () in targets

    def _mark(self, code: Code, path: Path, variables: set[str]) -> None:
        """Note the variable of a path, and the module from which it is imported."""
        name, value = path[0], code.value_of(path[:1])
        if type(value) is ModuleType:
            self.found.update((value.__name__, str(it)) for it in path[1:2] if is_user_scope(vars(value)))
        elif name in code.local_variables:
            variables.add(name)
        else:
            self.found.add((str(code.scope.get("__name__")), name))
            if (first := code.definitions.get(name)) and first.action == effects.IMPORTS:
                self.found.add(first.path[0].rpartition(".")[::2])


def _aliases(code: Code, path: Path) -> list[Path]:
    """Return the paths from other variables to the same object. The result of a call is taken to be a new one."""
    return [each for each in code.spellings(path) if each is path or effects.RESULT not in each]


def _stores(code: Code, effect: Effect) -> bool:
    action, path, _, inputs, arguments, _ = effect
    if action in (CALLS, DROPS):
        return path[-1] in _FILLING and bool(path[1:])
    if action != ASSIGNS or arguments == (path,):  # A comprehension restores its variables in this way.
        return False
    if not (code.code.co_flags & CO_OPTIMIZED and path[-1] == effects.COMPUTED_KEY and path[0] not in inputs):
        return True
    # A cache's function looks for an entry, and returns it.
    returned = {each.path for each in code.effects if each.action == RETURNS}
    reads = (each.path for each in code.effects if each.action in (READS, CALLS, TESTS, RETURNS))
    is_read = any(each[: len(path) - 1] == path[:-1] for each in reads)
    return not (is_read and returned & {path, *arguments[:1]})

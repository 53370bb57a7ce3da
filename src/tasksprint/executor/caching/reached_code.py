"""A digest of all that a cached call can reach of the user's code, with the values of the globals that it uses.

The rules are those of `resume=` (`sameness`), with two differences:

- A value that cannot be compared is no error. Of it, only its type and the parts that can be compared count.
- Each function, class, module and global is a *node* with a digest of its own, in which the other nodes appear by name.
  That digest does not depend on where a walk has begun, so later calls reuse it, and a large global is hashed once.

Digests are stored, so a change of these rules makes cached calls run again.
"""

import sys
from collections.abc import Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from functools import partial, reduce
from operator import attrgetter
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, NamedTuple

from xxhash import xxh3_128

from tasksprint.executor.caching.cache_key import TODAY
from tasksprint.executor.caller_code.context import SentContext
from tasksprint.executor.caller_code.sameness import Description, Undecidable, Walk
from tasksprint.executor.caller_code.sender import GlobalsTable
from tasksprint.executor.pickling.pickles import Shared
from tasksprint.pickling import generated
from tasksprint.pickling.module_locations import SCRIPT_NAMES, may_be_user_module

STATES_KEPT = 64


class _Node(NamedTuple):
    name: str
    key: Hashable
    parts: Callable[[_NodeWalk], Any]  # It refers to the object whose `id` is in the key, so that is not reused.
    is_lasting: bool  # Whether it belongs to the script's state. A closure among the arguments does not.
    variable: str = ""  # The script's global that holds its value, if any.
    kind: type | None = None  # It is set if the node is a class.


class _Described(NamedTuple):
    node: _Node
    digest: bytes
    uses: list[_Node]
    lists_subclasses: bool


class ReachedCode:
    """Computes the digests for the calls of one Executor, and reuses them while the workers get the same state."""

    def __init__(self) -> None:
        self._states: dict[Hashable, _State] = {}
        self._data: dict[Hashable, tuple[bytes, _Described]] = {}

    def digests(self, code: Iterable[Any], table: GlobalsTable, context: SentContext) -> list[str]:
        """Return a digest for each of the user's functions, classes and modules among these, in a fixed order."""
        if (state := self._states.get(key := (table.blob, context.blob))) is None:
            if len(self._states) >= STATES_KEPT:
                self._states.clear()
            state = self._states[key] = _State(table.versions, self._data)
        return sorted(set(filter(None, map(state.digest, code))))


class _State:
    """The digests for one state of the script's globals and modules."""

    def __init__(self, versions: Mapping[str, bytes], data: dict[Hashable, tuple[bytes, _Described]]) -> None:
        """All states share `data`, which has the latest version of each of the script's globals that holds no code."""
        self._versions, self._data = versions, data
        self._described: dict[Hashable, _Described] = {}
        self._digests: dict[int, tuple[str, Any]] = {}  # By `id`. The value is kept so that its `id` is not reused.

    def digest(self, code: Any) -> str:
        if id(code) in self._digests:
            return self._digests[id(code)][0]
        root = _Node("", ("root", id(code)), lambda _: code, _is_named(code))
        digest = self._walk_from(root) if _is_written_by_user(code) else ""
        if root.is_lasting:
            self._digests[id(code)] = digest, code
        return digest

    def _walk_from(self, root: _Node) -> str:
        found, nodes, places = xxh3_128(), [root], {root.key: 0}
        lists_subclasses, kinds = False, list[type]()
        for node in nodes:
            described = self._described.get(node.key) or self._describe(node)
            lists_subclasses |= described.lists_subclasses
            kinds += [] if node.kind is None else [node.kind]
            for each in described.uses:
                if each.key not in places:
                    places[each.key] = len(nodes)
                    nodes.append(each._replace(is_lasting=each.is_lasting or node.is_lasting))
            found.update(b"%b%r" % (described.digest, [places[each.key] for each in described.uses]))
            if node is nodes[-1] and lists_subclasses and kinds:
                of_kinds, kinds = list[Any](map(type.__subclasses__, kinds)), []
                nodes.append(_Node("", object(), partial(lambda value, _: value, of_kinds), False))
        return found.hexdigest()

    def _describe(self, node: _Node) -> _Described:
        version = self._versions.get(node.variable)
        if (known := self._data.get(node.key)) is not None and known[0] == version:
            return known[1]
        walk = _NodeWalk()
        try:
            digest, uses = walk.digest((node.name, node.parts(walk))), walk.uses
        except Exception:  # It is nested too deeply, and how far the walk got depends on the stack.
            digest, uses = walk.digest(node.name), list({each.key: each for each in walk.uses}.values())
        uses = sorted(uses, key=attrgetter("name"))  # The order of a set may differ.
        described = _Described(node, digest, uses, "__subclasses__" in walk.names)
        if node.is_lasting:
            self._described[node.key] = described
        if version and not uses:
            self._data[node.key] = version, described
        return described


class _NodeWalk(Walk):
    """Describes one node, and lists those that it uses instead of entering them."""

    def __init__(self) -> None:
        super().__init__(self._of_handle)
        self.uses: list[_Node] = []
        self._uncomparable: dict[int, Any] = {}  # By `id`.

    def once(self, value: Any, name: str, parts: Callable[[Any], Any]) -> Any:
        node = _Node(name, id(value), lambda walk: getattr(walk, parts.__name__)(value), _is_named(value))
        self.uses.append(node._replace(kind=value) if isinstance(value, type) else node)
        return name

    def _global(self, namespace: Mapping[str, Any], chain: tuple[str, ...]) -> tuple[str, bytes]:
        is_lasting = getattr(sys.modules.get(namespace.get("__name__", "")), "__dict__", None) is namespace
        name, key = ".".join(chain), (id(namespace), chain)
        is_own = namespace is vars(sys.modules["__main__"]) and not issubclass(type(namespace[chain[0]]), ModuleType)
        variable = chain[0] if is_own else ""
        self.uses.append(_Node(name, key, lambda walk: Walk._global(walk, namespace, chain), is_lasting, variable))
        return name, b""

    def digest(self, value: Any, *, has_paths: bool = False) -> bytes:
        if id(value) in self._uncomparable:  # It may contain itself.
            return super().digest(type(value))
        try:
            return super().digest(value)
        except RecursionError:
            raise
        except Exception:  # Pickling runs the user's code.
            self._uncomparable[id(value)] = value
        return super().digest((type(value), [self.digest(each) for each in _contents(value)]))

    def _of_handle(self, handle: Any) -> Description:
        """Describe a future or data from `put` that a global or a closure holds."""
        if not (content := TODAY.content(handle)):
            raise Undecidable("the future's call is not cached")
        code = [*filter(_is_written_by_user, handle.code)] if type(handle) is Shared else handle.cache_keys[TODAY].code
        return Description(self.digest((content, code)), [], [])


def _contents(value: Any) -> list[Any]:
    """Return the parts of a value that cannot be pickled. Those of a library's object may differ in each run."""
    kind = type(value)
    if issubclass(kind, dict):
        return [each for item in dict.items(value) for each in item]
    if issubclass(kind, list | tuple):
        return list(value)
    if kind is partial:
        return [value.func, value.args, value.keywords]
    with suppress(Exception):
        is_open = kind is SimpleNamespace or _is_users(kind.__module__)
        return [object.__getstate__(value) if is_open else vars(value).get("__wrapped__")]
    return []


def _is_users(module: Any) -> bool:
    return module in SCRIPT_NAMES or may_be_user_module(module)


def _is_written_by_user(code: Any) -> bool:
    """A class that is pickled by value also has the functions that Python has generated for it."""
    if type(code) is FunctionType:
        is_generated = code.__code__.co_name == "__annotate__" or generated.is_generated_method(code, code.__name__)
        return not is_generated and _is_users(code.__module__)
    return _is_users(code.__name__ if isinstance(code, ModuleType) else getattr(code, "__module__", "builtins"))


def _is_named(code: Any) -> bool:
    """Return whether this is a module, or what its own name refers to."""
    with suppress(Exception):  # A module's `__getattr__` may raise anything.
        path = () if isinstance(code, ModuleType) else code.__qualname__.split(".")
        return reduce(getattr, path, sys.modules[code.__module__ if path else code.__name__]) is code
    return False

"""Pickling of exceptions with their class, text, attributes, cause and group members.

`pickle` rebuilds an exception by calling its class with `args`, which is wrong for any class whose `__init__` takes
something else or formats a message. Here an exception is rebuilt as its built-in base class would be, and its
attributes are then restored.

An attribute that cannot be pickled is replaced by a placeholder that prints the same text.
"""

import copyreg
import pickle
from collections.abc import Callable
from contextlib import suppress
from types import MemberDescriptorType
from typing import Any

from tasksprint.basics.exception_attributes import attributes_of

Check = Callable[[Any], bool]  # Returns whether a value survives pickling and unpickling.
FAILS_ONE_CALL = "fails_one_call"  # The attribute that marks a `BrokenProcessPool` as the failure of a single call.


class Unpicklable:
    """A stand-in for an unpicklable argument or attribute of an exception. It prints like the original."""

    def __init__(self, value: object) -> None:
        self._repr = self._str = object.__repr__(value)
        with suppress(Exception):
            self._repr, self._str = repr(value), str(value)

    def __repr__(self) -> str:
        return self._repr

    def __str__(self) -> str:
        return self._str


def reduce(error: BaseException, survives: Check | None = None) -> Any:
    """Return the `__reduce__` tuple with which `pickle` stores an exception.

    `survives` checks whether a value can be pickled and unpickled. If it is given, the class's own `__reduce__` is used
    only if that works, and values that fail the check are replaced by `Unpicklable`.
    """

    def kept(value: Any) -> Any:
        return value if survives is None or survives(value) else Unpicklable(value)

    kind = type(error)
    base: Any = next(each for each in kind.__mro__ if each.__module__ == "builtins" and issubclass(each, BaseException))
    attributes = {name: kept(value) for name, value in attributes_of(error).items()}
    slots = {name: kept(value) for name, value in _slots(error).items()}
    cause = error.__cause__ if survives is None or survives(type(error.__cause__)) else None
    if (own := _own_reduction(error, base, survives)) is not None:
        return own[0], own[1], (own[2], attributes, cause), None, None, restore_reduced
    if isinstance(error, BaseExceptionGroup):
        arguments, args = (error.message, list(error.exceptions)), error.args
    else:
        arguments, args = tuple(map(kept, base.__reduce__(error)[1])), tuple(map(kept, error.args))
    return create, (kind, base, arguments), (args, attributes, slots, cause), None, None, restore


def _own_reduction(error: BaseException, base: Any, survives: Check | None) -> tuple[Any, Any, Any] | None:
    """Return (callable, arguments, state) from the exception's custom pickling method, or None if it has none or the
    method fails.
    """
    kind = type(error)
    registered = copyreg.dispatch_table.get(kind)
    # Importing `distributed` registers the reducer of tblib for all exceptions, and it drops some of their attributes.
    if getattr(registered, "__module__", "").startswith("tblib"):
        registered = None
    if registered is None and (kind.__reduce__, kind.__reduce_ex__) == (base.__reduce__, base.__reduce_ex__):
        return None
    try:
        reduced: Any = registered(error) if registered else error.__reduce_ex__(4)
        make, arguments, state = reduced[0], reduced[1], reduced[2] if len(reduced) > 2 else None
        if survives is not None:
            make(*arguments)
    except Exception:
        return None
    return (make, arguments, state) if survives is None or survives((make, arguments, state)) else None


def _slots(error: BaseException) -> dict[str, Any]:
    """Return the attributes that are not in `__dict__`, such as `errno` or those of `__slots__`."""
    found = {}
    for kind in type(error).__mro__:
        if kind in (BaseException, BaseExceptionGroup):
            continue
        for name, member in vars(kind).items():
            is_stored = isinstance(member, MemberDescriptorType) and name not in ("__dict__", "__weakref__")
            if is_stored and (kind, name) != (AttributeError, "obj"):
                with suppress(AttributeError):
                    value = member.__get__(error)
                    # Skip the fields of built-in exceptions that are None. If `filename` were set to None explicitly,
                    # an OSError would print it.
                    if value is not None or kind.__module__ != "builtins":
                        found[name] = value
    return found


def create(kind: type[BaseException], base: Any, arguments: tuple[Any, ...]) -> BaseException:
    """Create an exception without calling the constructor of its class."""
    try:
        error: BaseException = base.__new__(kind, *arguments)
    except TypeError:  # An extension type must be allocated by its own __new__.
        return kind(*arguments)
    with suppress(TypeError, ValueError):  # The subclass may have bypassed the constructor of its base.
        base.__init__(error, *arguments)
    return error


def restore(error: BaseException, state: tuple[Any, ...]) -> None:
    args, attributes, slots, cause = state
    attributes_of(error).update(attributes)
    for name, value in {"args": args, **slots}.items():
        with suppress(AttributeError, TypeError):  # Read-only attributes were already set by `create`.
            object.__setattr__(error, name, value)
    if cause is not None:
        set_cause(error, cause)


def restore_reduced(error: BaseException, state: tuple[Any, ...]) -> None:
    own_state, attributes, cause = state
    if own_state is not None:
        error.__setstate__(own_state)
    for name, value in attributes.items():
        attributes_of(error).setdefault(name, value)
    if cause is not None:
        set_cause(error, cause)


def set_cause(error: BaseException, cause: BaseException) -> None:
    """Set `__cause__`, even if the exception is a frozen dataclass."""
    object.__setattr__(error, "__cause__", cause)


def dumps(error: BaseException, dump: Callable[[Any, Check | None], bytes]) -> bytes:
    """Return a pickle of the exception that is known to load, or `b""` if not even its class can be pickled.

    `dump(value, survives)` must pickle a value and pass `survives` to `reduce`.
    """

    def loadable(value: Any, check: Check | None) -> bytes:
        with suppress(Exception):
            pickled = dump(value, check)
            pickle.loads(pickled)
            return pickled
        return b""

    def survives(value: Any) -> bool:
        return bool(loadable(value, None))

    return loadable(error, None) or loadable(error, survives)

"""What the script remembers about each global that it has pickled."""

import weakref
from collections.abc import Sequence

from msgspec import Struct, field

from tasksprint.executor.pickling.pickles import Pickled
from tasksprint.mirror.connections import Setting
from tasksprint.mirror.copies import seals
from tasksprint.mirror.copies.definitions import Parts
from tasksprint.pickling.forms import Form
from tasksprint.pickling.layout import Route


class _Flaws(Struct):
    """What a copy of a global lacks."""

    needs_import: bool = False  # Whether it is a class that a worker should not even try to copy.
    loss: str | None = None  # The path to some state that its pickle leaves out.
    arrays: Sequence[Route] = ()  # With a loss, the result of `taken_globals.arrays_in`.
    changed_cache: tuple[str, bool] | None = None  # The result of `LostChanges.among` for it.
    hashed: Sequence[type] = ()  # The classes whose instances in it have stored the script's hash of a text.
    state: str = ""  # For a placeholder, what `taken_globals.state_of` returned when it was made.
    connections: Sequence[tuple[Route, list[Setting]]] = ()  # Those among its placeholders, with their settings.


class Global(Struct, eq=False):
    """The pickled definition of one global, and the state that detects changes to it."""

    digest: bytes  # The digest of the whole value.
    version: bytes  # It differs between any two definitions, so that a worker reloads the global.
    pickled: Pickled
    # The digest after the value was inspected. That creates a compiled object's `__dict__`, which is in its pickle.
    inspected: bytes = b""
    # If each pickling changes the pickle, as with a matplotlib figure: a digest that it does not change, and the parts.
    steady: tuple[bytes, Parts] | None = None
    marks: frozenset[bytes] = frozenset()  # See `forms.marks_in`.
    in_forms: dict[Form, bytes] = {}  # Its digest in each form of a cache key that has been needed.
    identity: int = 0  # The `id()` of the global's value.
    # It returns whether the value is unchanged. Without it, only pickling the value again reveals a change.
    seal: seals.Seal | None = None
    checks: int = 0  # How often the value has been pickled with this result.
    parts: dict[int, int] = {}  # The position of each object that it can lend, by `id`.
    shared: set[int] = set()  # The `id` of each inner part that is lent or borrowed.
    lenders: dict[str, Global] = {}
    is_outdated: bool = False  # Whether it is a held object that must be reset with a global that has changed.
    generation: int = 0  # The generation of the modules' records to which it refers, or 0 if there are none.
    is_code: bool = False  # Whether it is a function or class of the script.
    is_partial: bool = False  # Whether it has placeholders.
    has_primitive: bool = False  # Whether it has a lock, a shared value, a pipe or a queue of `multiprocessing`.
    has_shared_memory: bool = False  # Whether it has an array or a ctypes object in shared memory.
    is_doubtful: bool = False  # Whether a worker may have to take it from an import of the script.
    flaws: _Flaws = field(default_factory=_Flaws)
    class_ref: weakref.ref[type] | None = None  # The value, if it is a class.


# Globals, by name, whose pickled definitions have already been checked against the script's current values.
Checked = dict[str, Global]

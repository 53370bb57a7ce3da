"""Saves an actor, but only if a new process that loads the state would behave like this one.

The object is pickled (`actor_state`), loaded again and compared with its copy (`copies`), and the rest of the process
is compared with what a new one has (`outside_state`). A class may set its process up again in `__setstate__`, so a
changed global or a thread is accepted if loading the copy has the same effect. Stored pickles refer to `load` by name.
"""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from typing import Any, NamedTuple

from tasksprint.worker.actors import actor_state, changed_settings, copies, tensors
from tasksprint.worker.actors.actor_state import NotSaveable, State
from tasksprint.worker.actors.fingerprints import ExactTraversal
from tasksprint.worker.actors.outside_state import Content, OutsideState, Place, content_of, follow
from tasksprint.worker.pickling import blobs, unpickling

# A state is checked by loading it, which takes as much memory again. The first limit applies if the object has only
# parts that are known to be pickled whole.
PLAIN_CHECKED_BYTES, CHECKED_BYTES = 64 << 20, 1 << 30


class Saved(NamedTuple):
    pickled: bytes
    buffers: blobs.Buffers
    doubt: str  # What could not be checked, or "".


class Saver:
    """Saves the object of one process."""

    def __init__(self, outside: OutsideState) -> None:
        self._outside = outside
        self._loaded_kinds: set[type] = set()  # The types that have been in a state that could be loaded.
        self._loading_starts_threads = False

    def save(self, value: Any, *, only_if_small: bool) -> Saved:
        """Raise `actor_state.TooLarge`, or else any exception if the object cannot be saved."""
        outside = self._outside
        state = actor_state.dumps(value, outside.mutable_globals(), blobs.SMALL_BYTES if only_if_small else sys.maxsize)
        settings = outside.settings.changes()
        doubt, of_torch = self._check(value, state), tensors.global_state()
        if "torch.cuda" in sys.modules and sys.modules["torch.cuda"].is_initialized():
            doubt = doubt or "the random generators of the GPUs are not saved"
        if not (state.has_references or outside.imported or of_torch or settings):
            return Saved(state.pickled, state.buffers, doubt)
        parts = [pickle.PickleBuffer(each) for each in state.buffers]
        pickled, buffers = blobs.dumps_simple(_Whole((state.pickled, parts, outside.imported, of_torch, settings)))
        if only_if_small and not blobs.is_small(pickled, buffers):
            raise actor_state.TooLarge
        return Saved(pickled, buffers, doubt)

    def _check(self, value: Any, state: State) -> str:
        """Raise an exception if the state is incomplete. Return what could not be checked."""
        outside = self._outside
        changed, threads = outside.changed(), outside.threads()
        size = len(state.pickled) + sum(buffer.nbytes for buffer in state.buffers)
        is_loadable = size <= (PLAIN_CHECKED_BYTES if state.is_plain else CHECKED_BYTES)
        is_loadable &= not self._loading_starts_threads
        for place, content in changed.items():
            if state.is_plain or not is_loadable or content.value is outside.original(place):
                raise NotSaveable(f"it has changed {place}")
        if threads and (state.is_plain or not is_loadable):
            raise NotSaveable(f"it has started the thread {threads[0].name}")
        if state.is_plain and (state.finalized or not is_loadable or state.kinds <= self._loaded_kinds):
            return ""
        if not is_loadable:
            cause = "loading it starts a thread" if self._loading_starts_threads else "it is too large"
            return f"its state is not compared with a copy, because {cause}"
        with tensors.generator_lent(), self._repeating(changed, len(threads)):
            copy = _loads(state.pickled, [bytes(each) if each.readonly else bytearray(each) for each in state.buffers])
            doubt = "" if state.is_plain else self._compare(value, copy, state)
        self._loaded_kinds |= state.kinds
        return doubt

    def _compare(self, value: Any, copy: Any, state: State) -> str:
        found = copies.check(value, copy, state.finalized)
        if found.opaque:
            text = f"self{found.opaque[0]} is created again when it is loaded, and its contents cannot be compared"
            # The author of the actor's class has decided what to leave out. A library cannot know what matters.
            if actor_state.has_default_pickling(type(value)):
                raise NotSaveable(text)
            return text
        return "" if found.is_complete else "it has too many parts to be compared with a copy"

    @contextmanager
    def _repeating(self, changed: dict[Place, Content], thread_count: int) -> Iterator[None]:
        """Check that the block, which loads a copy, repeats the actor's assignments and starts as many threads."""
        outside = self._outside
        for place in changed:
            place.set(outside.original(place))
        try:
            yield
            for place, content in changed.items():
                again = content_of(place.get(), ExactTraversal())
                if again.digest != content.digest or (not again.digest and again.value != content.value):
                    raise NotSaveable(f"it has changed {place}")
        finally:
            for place, content in changed.items():
                place.set(content.value)
            threads = outside.threads()
            self._loading_starts_threads = len(threads) > thread_count
        if len(threads) < 2 * thread_count:
            raise NotSaveable(f"it has started the thread {threads[0].name}")
        outside.accept_threads()


class _Whole:
    """A state that is more than the pickle of the object."""

    def __init__(self, parts: tuple[Any, ...]) -> None:
        self._parts = parts

    def __reduce__(self) -> Any:
        return load, self._parts


def load(
    pickled: bytes,
    buffers: Sequence[Any],
    modules: Sequence[str],
    of_torch: bytes | None,
    settings: changed_settings.Changes,
) -> Any:
    """Return an actor's object, after restoring its imports and settings. Restore the generator of torch too."""
    for name in modules:
        import_module(name)
    with changed_settings.restoring(settings):
        value = _loads(pickled, buffers)
    if of_torch is not None:
        tensors.set_global_state(of_torch)
    return value


def _loads(pickled: bytes, buffers: Sequence[Any]) -> Any:
    unpickler = unpickling.Unpickler(io.BytesIO(pickled), buffers=buffers)
    unpickler.persistent_load = follow  # type: ignore[method-assign]
    return unpickler.load()

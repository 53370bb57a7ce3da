"""Saves an actor, but only if a new process that loads the state would behave like this one.

The object is pickled (`actor_state`). When a check is due (`outline`), a forked process loads it again and compares it
with its copy (`copies`). The rest of the process is compared with what a new one has (`outside_state`). A class may set
its process up again in `__setstate__`, so a changed global or a thread is accepted if loading has the same effect.

Nothing shows whether a part that the state lacks will ever be needed, so such a save is refused. What cannot be
compared is accepted only if the actor's class defines its own pickling, or if the state is too large for a comparison.
Since not every save is checked, `load` also compares attributes with their digests, except those that a passed check
has shown to be dropped for good, as a cache is.

Stored pickles refer to `load` by name.

Parts that are found by their `id()` prevent a save, and so does a global or class attribute that cannot be restored. A
loaded object that lacks an attribute or its working directory makes its calls raise `CallFailed`.
"""

import io
import json
import pickle
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from types import FunctionType
from typing import Any, NamedTuple

from tasksprint.pickling import blobs, by_value, call_inputs, unpickling
from tasksprint.pickling.module_locations import is_library
from tasksprint.pickling.translation import PYTHON
from tasksprint.sdk.seeding import users_seeds
from tasksprint.worker import changed_settings
from tasksprint.worker.actors import actor_state, changed_globals, copies, forked, tensors
from tasksprint.worker.actors.actor_state import NotSaveable, State, has_default_pickling
from tasksprint.worker.actors.fingerprints import ExactTraversal
from tasksprint.worker.actors.outline import CheckSchedule
from tasksprint.worker.actors.outside_state import Content, OutsideState, Place, content_of, follow

# A state is checked by loading it, which takes as much memory again. The first limit applies if the object has only
# parts that are known to be pickled whole.
PLAIN_CHECKED_BYTES, CHECKED_BYTES = 64 << 20, 1 << 30
# An object's pickle may be followed by this mark and by a JSON object with digests, and under "" the version of
# Python. Unpickling ignores both.
_DIGESTS_MARK = b"\0"
unrestored: list[str] = []  # How the object that this process has loaded differs from the one that was saved,
unrebuilt: list[str] = []  # and the attributes that differ.


class _Verdict(NamedTuple):
    """What loading a copy has shown."""

    refusal: str = ""  # Why no save is made.
    is_partial: bool = False  # Whether some of the state could not be compared.
    assigned: Sequence[str] = ()  # The changed places that loading assigns in the same way.
    thread_count: int = 0  # The number of threads that loading starts.
    differing: Sequence[str] | None = None  # The watched attributes that have another digest, or None without a copy.


class Saver:
    """Saves the object of one process."""

    def __init__(self, outside: OutsideState) -> None:
        self._outside = outside
        self._schedule, self._verdict = CheckSchedule(), _Verdict()
        self._can_fork = True
        self._dropped: set[str] = set()  # The attributes that have differed in a copy that passed its check.
        self._of_globals: dict[Place, Saver] = {}  # Each checks the copies of one changed global.

    def save(self, value: Any, *, limit_bytes: int, running: str) -> tuple[bytes, blobs.Buffers]:
        """Raise `actor_state.TooLarge`, or else any exception, if no save is made. `running` names an async task."""
        outside = self._outside
        try:
            state = actor_state.dumps(value, outside.mutable_globals(), limit_bytes)
        except TypeError as error:  # Usually the object holds its task, which the error does not name.
            if running:
                raise NotSaveable(f"it has started {running}, and pickling fails: {error}") from error
            raise
        settings, changed = outside.settings.changes(), outside.changed()
        verdict, outline = self._check(value, state, changed), state.outline
        if verdict.refusal:
            raise NotSaveable(verdict.refusal)
        places = [place for place in changed if str(place) not in verdict.assigned]
        threads = outside.threads()[verdict.thread_count :]
        changes = {place: changed_globals.repeating(place, outside, self._is_faithful) for place in places}
        gaps = [state.loss, running and f"it has started {running}"]
        gaps += [f"it has changed {place}" for place in places if not changes[place]]
        gaps += [f"it has changed {result}" for result in outside.changed_caches()]
        gaps += [f"it has started the thread {each.name}" for each in threads]
        if gap := next(filter(None, gaps), ""):
            raise NotSaveable(gap)
        if changes:
            state = changed_globals.dumps(value, changes, outside, limit_bytes)
        watched = () if verdict.differing is None else outline.watched - self._dropped
        digests = _DIGESTS_MARK + json.dumps({"": PYTHON, **outline.digests(watched)}).encode() if watched else b""
        of_torch, seeded, of_gpus = tensors.global_state(), users_seeds.states(), tensors.gpu_states()
        if not (state.has_references or outside.imported or of_torch or settings or digests or seeded or of_gpus):
            return state.pickled, state.buffers
        parts = [pickle.PickleBuffer(each) for each in state.buffers]
        whole = by_value.Call(
            load, state.pickled + digests, parts, outside.imported, of_torch, settings, seeded, of_gpus
        )
        return blobs.dumps_simple(whole)

    def _is_faithful(self, place: Place, value: Any) -> bool:
        """Return whether a loaded copy of the new contents of a global is known to equal them."""
        with suppress(Exception):
            if (state := actor_state.dumps(value, {}, sys.maxsize)).is_plain:
                return True
            if any(map(_loads_with_users_code, state.kinds)):
                return False  # Loading may have effects, such as truncating a file, which its author has not expected.
            verdict = self._of_globals.setdefault(place, Saver(self._outside))._check(value, state, {})
            return not (state.loss or verdict.refusal or verdict.is_partial or verdict.thread_count)
        return False

    def _check(self, value: Any, state: State, changed: dict[Place, Content]) -> _Verdict:
        """Load a copy if that is due, and otherwise return what the last one has shown."""
        size = len(state.pickled) + sum(buffer.nbytes for buffer in state.buffers)
        if state.is_plain and (state.finalized or size > PLAIN_CHECKED_BYTES):
            return _Verdict()
        if size > CHECKED_BYTES:
            return _Verdict(is_partial=True)
        outside, thread_count = self._outside, len(self._outside.threads())
        assigned = {place: each for place, each in changed.items() if each.value is not outside.original(place)}
        features = state.outline.features | {*assigned, ("threads", thread_count)}
        contents = [each.digest or each.value for each in assigned.values()]
        digest = None if state.is_plain else ExactTraversal().digest([state.outline.digest(), contents], 0)
        if self._schedule.is_due(features, digest):
            verdict = self._verdict = self._try_copy(value, state, assigned)
            if not verdict.refusal:
                self._dropped.update(verdict.differing or ())
            is_whole = len(verdict.assigned) == len(assigned) and verdict.thread_count >= thread_count
            self._schedule.checked(features, has_passed=is_whole and not verdict.refusal)
        return self._verdict

    def _try_copy(self, value: Any, state: State, assigned: dict[Place, Content]) -> _Verdict:
        """Load a copy in a fork. Only if that fails, as it does with CUDA, use this process from then on."""
        attempt = partial(self._load_copy, value, state, assigned)
        if self._can_fork and not tensors.uses_gpus() and (found := forked.run(attempt)):
            return _Verdict(*found)
        if not self._can_fork and self._verdict.thread_count:  # Each copy would leave further threads behind.
            return self._verdict._replace(is_partial=True)
        threads, seeded = self._outside.threads(), users_seeds.states()
        try:
            with tensors.generator_lent():
                verdict = attempt()
        finally:
            users_seeds.restore(seeded)
        self._can_fork = False
        self._outside.accept_threads(but=threads)
        return verdict

    def _load_copy(self, value: Any, state: State, assigned: dict[Place, Content]) -> _Verdict:
        outside, threads = self._outside, set(self._outside.threads())
        present = {place: place.get() for place in assigned}  # A `Content` does not have a handle.
        for place in assigned:
            place.set(outside.original(place))
        try:
            call_inputs.is_checking = True
            copy = _loads(state.pickled, [bytes(each) if each.readonly else bytearray(each) for each in state.buffers])
            again = [str(place) for place, each in assigned.items() if _has_content(place, each)]
            verdict = _Verdict() if state.is_plain else _compare(value, copy, state)
            differing = _differing(copy, state.outline.digests(state.outline.watched))
        finally:
            call_inputs.is_checking = False
            for place, each in present.items():
                place.set(each)
        return verdict._replace(assigned=again, thread_count=len(set(outside.threads()) - threads), differing=differing)


def _loads_with_users_code(kind: type) -> bool:
    hooks = (getattr(kind, name, None) for name in ("__reduce__", "__reduce_ex__", "__setstate__"))
    return any(type(each) is FunctionType and not is_library(each.__globals__.get("__name__", "")) for each in hooks)


def _compare(value: Any, copy: Any, state: State) -> _Verdict:
    found, problem = copies.check(value, copy, state.finalized)
    if found.lost:
        return _Verdict(f"pickling loses {', '.join('self' + path for path in found.lost[:3])}")
    if problem:
        return _Verdict(problem)
    # The author of a class has decided what to create again. A library cannot know what matters to the actor.
    if found.opaque and has_default_pickling(type(value)):
        return _Verdict(f"self{found.opaque[0]} is created again when it is loaded, and cannot be compared")
    return _Verdict(is_partial=bool(found.opaque) or not found.is_complete)


def _differing(value: Any, digests: dict[str, str], *, is_portable: bool = False) -> list[str]:
    """Return the attributes whose digests in a loaded object are not the given ones.

    With `is_portable`, those of Python's own classes do not count, because another version may have saved the object.
    """
    found, standard = dict[str, str](), set[str]()
    with suppress(Exception):
        if digests:
            found = (state := actor_state.dumps(value, {}, sys.maxsize)).outline.digests(digests)
            kinds = state.kinds if is_portable else ()
            standard = {it.__name__ for it in kinds if it.__module__.partition(".")[0] in sys.stdlib_module_names}
    differing = (label for label, digest in digests.items() if found.get(label) != digest)
    return [label for label in differing if label.partition(".")[0] not in standard]


def check_restored() -> None:
    """Raise RuntimeError if the object that this process has loaded differs from the one that was saved."""
    if unrebuilt:
        names = ", ".join(unrebuilt[:3])
        raise RuntimeError(f"loading has not rebuilt {names}. Let __getstate__ and __setstate__ keep all its state")
    if unrestored:
        raise RuntimeError(unrestored[0])


def _has_content(place: Place, content: Content) -> bool:
    now = content_of(place.get(), ExactTraversal())
    return now.digest == content.digest and bool(now.digest or now.value == content.value)


def load(
    pickled: bytes,
    buffers: Sequence[Any],
    modules: Sequence[str],
    of_torch: bytes | None,
    settings: changed_settings.Changes,
    seeded: dict[str, bytes] | None = None,
    of_gpus: Sequence[bytes] = (),
) -> Any:
    """Return an actor's object, after restoring its imports and settings. Restore the global generators too."""
    for name in modules:
        import_module(name)
    with changed_settings.restoring(settings, unrestored):
        value = _loads(pickled, buffers)
    if pickled.endswith(b"}"):  # A pickle ends with a period.
        digests = json.loads(pickled[pickled.rindex(_DIGESTS_MARK) + 1 :])
        unrebuilt.extend(_differing(value, digests, is_portable=digests.pop("", "") != PYTHON))
    if of_torch is not None:
        tensors.set_global_state(of_torch)
    tensors.set_gpu_states(of_gpus)
    users_seeds.restore(seeded or {})
    return value


def _loads(pickled: bytes, buffers: Sequence[Any]) -> Any:
    unpickler = unpickling.Unpickler(io.BytesIO(pickled), buffers=buffers)
    unpickler.persistent_load = follow  # type: ignore[method-assign]
    return unpickler.load()

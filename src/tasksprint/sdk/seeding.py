"""Seeds the global random generators that a node's code may use: `random`, `numpy.random` and, on request, torch's.

The generators must be seeded before every task. Seeding takes several microseconds, which would be wasted in a node
that never imports these modules. So only modules that are already imported are seeded, and an import hook seeds a
module that is first imported in the middle of a task.

The seed of a task is combined with a *salt* for each generator, if the Executor has sent any (`executor.seeds`).

A generator that an actor has seeded belongs to the user, and continues its sequence from task to task. An initializer's
seed is mixed into the seeds of ordinary calls instead, whose numbers must not depend on their worker.
torch tells its seed. The other two do not, so their functions that read and set the state are wrapped.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import wraps
from importlib import import_module
from types import MethodType, ModuleType
from typing import Any

from tasksprint.sdk.import_hook import ImportHook, being_imported, is_complete

_SEED_SALT = 0x9E3779B97F4A7C15  # Mixed into the seed, so that `random` and `self.random` give different numbers.
_WATCHED = ("random", "numpy.random", "torch")
DEFAULT_RNG = "numpy.random.default_rng"
SALTED = (*_WATCHED, DEFAULT_RNG)
OF_INITIALIZER = "initializer"  # It stands for a generator that an initializer has seeded.
_SETTERS = {"random": "setstate", "numpy.random": "set_state"}
_GETTERS = {"random": "getstate", "numpy.random": "get_state"}
_READ_STATES_MAX = 8
_AFTER_SEEDING = 0x80000000, 624  # The first word of a Mersenne Twister, and its position, until it is used.

_salts: dict[str, int] = {}
_latest: dict[str, Any] = {}  # The argument with which we have last seeded `random` and numpy.


class TorchSeeds:
    """Seeds torch's global CPU generator, unless the user's code has ever seeded it in this process."""

    def __init__(self) -> None:
        self.for_each_task = False
        self.is_lent = False  # Whether to seed each task even after `seed_once`, because the state will be put back.
        self.module: Any = None  # torch, once it has been imported.
        self.first_state: Any = None  # The generator's state before the user's code could draw from it.
        self._only_seed: int | None = None
        self._ours: set[int] = set()  # The seeds that the generator may have without the user's doing.

    @property
    def is_users(self) -> bool:
        return self.module is not None and self.module.initial_seed() not in self._ours

    @property
    def seeds_tasks(self) -> bool:
        return (self.is_lent or (self.for_each_task and self._only_seed is None)) and not self.is_users

    def seed_once(self, seed: int) -> None:
        """Use one sequence for all tasks. It starts from this seed, whenever torch is imported."""
        if self._only_seed is None:
            self._only_seed = seed ^ _salts.get("torch", 0)
            if self.module is not None and not self.is_users:
                self.on_import(self.module)

    def on_import(self, module: ModuleType) -> None:
        self.module = module
        if self._only_seed is not None:
            module.default_generator.manual_seed(self._only_seed)
        self._ours, self.first_state = {module.initial_seed()}, module.get_rng_state()

    def on_task(self, seed: int) -> None:
        if self.seeds_tasks:
            seed ^= _salts.get("torch", 0)
            self.module.default_generator.manual_seed(seed)
            self._ours = {seed} if self._only_seed is None else {seed, self._only_seed}

    def restorer(self) -> Callable[[], None]:
        """Return a function that gives the generator its current state back."""
        state, ours = self.module.get_rng_state(), self._ours

        def restore() -> None:
            self.module.set_rng_state(state)
            self._ours = ours

        return restore


class UsersSeeds:
    """The generators of `random` and numpy that are not seeded for each task, because the user's code has seeded them.

    Only a seed that is set inside a `with` block of this object counts. Any other lasts until the end of its task.
    """

    def __init__(self) -> None:
        self.modules: set[str] = set()
        self.is_watching = False
        self.mixed: set[str] = set()  # See `mix_into_tasks`.
        self.of_task = frozenset[str]()  # The generators that the user's code has seeded at all since this task began.
        # The latest states that the block has read from our generators. Putting one back is not seeding.
        self.read_states: list[Any] = []

    def __enter__(self) -> None:
        self.is_watching = True

    def __exit__(self, *error: object) -> None:
        self.is_watching, self.read_states = False, []

    @contextmanager
    def ignoring(self) -> Iterator[None]:
        """Do not count what the block does to a generator as the user's seeding."""
        before, self.is_watching = (self.is_watching, self.of_task), False
        yield
        self.is_watching, self.of_task = before

    def note_call(self, module: str, function: str, given: tuple[Any, ...], result: Any) -> None:
        """Note a call of a function that seeds a module's generator, or reads or sets its state."""
        if function == _GETTERS[module]:
            if module not in self.modules:
                self.read_states = [*self.read_states, result][-_READ_STATES_MAX:]
        elif any(each is state for each in given for state in self.read_states):
            self.modules.discard(module)
        # `seed()` without a seed asks for no sequence. A seed that an import sets does not count either, because
        # another worker may have imported the module earlier.
        elif any(each is not None for each in given) and not being_imported():
            self.modules.add(module)

    def mix_into_tasks(self) -> None:
        """Seed these generators for each task again, with seeds that depend on their present states."""
        from hashlib import sha256

        _salts.update({name: int.from_bytes(sha256(state).digest()[:8]) for name, state in self.states().items()})
        self.mixed, self.modules = self.mixed | self.modules, set()

    def states(self) -> dict[str, bytes]:
        return {name: pickled_state(name) for name in sorted(self.modules)}

    def restore(self, states: Mapping[str, bytes]) -> None:
        import pickle

        for name, state in states.items():
            getattr(import_module(name), _SETTERS[name])(pickle.loads(state))
            self.modules.add(name)


class ImportDraws:
    """Gives an import its own random numbers, so that a task's numbers do not depend on whether it makes the import.

    A generator that the user's code seeds before or during the import is left alone, as in a process pool.
    """

    def __init__(self) -> None:
        self._states: dict[str, Any] | None = None  # The states to put back, while an import is running.

    @contextmanager
    def set_apart(self) -> Iterator[None]:
        # Restoring a generator would make any other thread draw its recent numbers again.
        if self._states is not None or len(sys._current_frames()) > 1:
            yield
            return
        self._states = states = dict[str, Any]()
        try:
            for name in filter(is_complete, _SETTERS.keys() & sys.modules.keys()):
                self.branch(name)
            yield
        finally:
            self._states = None
            for name in states.keys() - users_seeds.of_task:
                with users_seeds.ignoring():
                    getattr(sys.modules[name], _SETTERS[name])(states[name])

    def branch(self, name: str) -> None:
        """Move a generator to another sequence, if an import is running."""
        if self._states is not None and name in _SETTERS.keys() - users_seeds.of_task - users_seeds.modules:
            with users_seeds.ignoring():
                self._states[name] = _state_of(name)
                # A call may have replaced the module's functions by mocks.
                generator = sys.modules[name]._inst if name == "random" else sys.modules[name].mtrand._rand
                generator.seed(int(generator.random() * 2**32))


torch_seeds, users_seeds, import_draws = TorchSeeds(), UsersSeeds(), ImportDraws()


def watch(current: Callable[[], int]) -> list[Callable[[int], None]]:
    """Install the import hook, and return the functions to call with each task's seed.

    The list grows when one of the modules is imported later. `current` returns the seed of the running task.
    """
    seeders = [_seeder(name, sys.modules[name]) for name in _WATCHED if name in sys.modules]

    @contextmanager
    def seeding(name: str) -> Iterator[None]:
        yield
        seeders.append(_seeder(name, sys.modules[name]))
        seeders[-1](current())
        import_draws.branch(name)

    ImportHook(seeding, _WATCHED.__contains__).install()
    return seeders


def follow_script(salts: Mapping[str, int]) -> None:
    """Mix these salts into the seed of every task. Stored calls refer to this function."""
    _salts.update(salts)
    torch_seeds.for_each_task = True


def pickled_state(name: str) -> bytes:
    """Return the state of an imported module's global generator, or b"" if a module of the user has torch's name."""
    import pickle

    if name != "torch":
        return pickle.dumps(_state_of(name), 5)
    generator = getattr(sys.modules[name], "default_generator", None)
    return b"" if generator is None else bytes(generator.get_state().tolist())


def drawn_states() -> dict[str, Any]:
    """Return what a later attempt needs to continue the task's numbers. An unused generator needs nothing."""
    import pickle

    found: dict[str, Any] = {}
    with users_seeds.ignoring():
        for name in sorted(_latest.keys() & sys.modules.keys()):
            module, seed = sys.modules[name], _latest[name]
            fresh = module.Random(seed).getstate() if name == "random" else module.RandomState(seed).get_state(False)
            if (state := pickled_state(name)) != pickle.dumps(fresh):
                found[name] = state
    if "numpy.random" in _latest and (count := sys.modules["numpy.random"].default_rng.made[1]):
        found[DEFAULT_RNG] = count
    if _has_torch_drawn():
        found["torch"] = pickled_state("torch")
    return found


def drawn_from() -> set[str]:
    """Return the generators that the task has used or seeded. This takes only a few microseconds for each."""
    found = set(users_seeds.of_task)
    if "random" in _latest:
        words = sys.modules["_random"].Random.getstate(sys.modules["random"]._inst)
        found |= set() if (words[0], words[-1]) == _AFTER_SEEDING else {"random"}
    if "numpy.random" in _latest:
        state = (numpy := sys.modules["numpy.random"]).get_bit_generator().state["state"]
        found |= set() if "pos" in state and (state["key"][0], state["pos"]) == _AFTER_SEEDING else {"numpy.random"}
        found |= {DEFAULT_RNG} if getattr(numpy.default_rng, "made", (0, 1))[1] else set()
    if not users_seeds.mixed.isdisjoint(found):
        found.add(OF_INITIALIZER)
    return found | {"torch"} if _has_torch_drawn() else found


def _has_torch_drawn() -> bool:
    if (torch := torch_seeds.module) is None:
        return False
    fresh = torch.Generator().manual_seed(torch.initial_seed()).get_state()
    return torch_seeds.is_users or not torch.equal(fresh, torch.get_rng_state())


def continue_from(states: Mapping[str, Any]) -> None:
    """Restore what `drawn_states` has returned."""
    import pickle

    for name, state in states.items():
        module = import_module("numpy.random" if name == DEFAULT_RNG else name)
        if name == DEFAULT_RNG:
            module.default_rng.made[1] = max(module.default_rng.made[1], state)
        elif name == "torch":
            module.set_rng_state(module.tensor(list(state), dtype=module.uint8))
        else:
            getattr(module, _SETTERS[name])(pickle.loads(state))


def save_states() -> Callable[[], None]:
    """Lend the generators imported so far to a nested call, and return a function that restores their states."""
    states: list[tuple[Callable[[Any], None], Any]] = [(vars(users_seeds).update, dict(vars(users_seeds)))]
    users_seeds.modules, users_seeds.is_watching = set(), False
    states += [
        (getattr(sys.modules[name], _SETTERS[name]), _state_of(name)) for name in _SETTERS if name in sys.modules
    ]
    if (numpy := sys.modules.get("numpy.random")) is not None:
        made = numpy.default_rng.made
        states.append((lambda before: made.__setitem__(slice(None), before), list(made)))
    if torch_seeds.module is not None and torch_seeds.seeds_tasks:
        states.append((lambda restore: restore(), torch_seeds.restorer()))

    def restore_all() -> None:
        for restore, state in reversed(states):
            restore(state)

    return restore_all


def _state_of(name: str) -> Any:
    return sys.modules[name].getstate() if name == "random" else sys.modules[name].get_state(legacy=False)


def _seeder(name: str, module: ModuleType) -> Callable[[int], None]:
    if name == "torch":
        if not hasattr(module, "default_generator"):  # A module of the user has this name.
            return lambda _: None
        torch_seeds.on_import(module)
        return torch_seeds.on_task
    seed: Callable[[Any], None] = module.seed
    for function in ("seed", _GETTERS[name], _SETTERS[name]):
        _notice_calls(module, function)
    if name == "random":

        def seed_random(number: int) -> None:
            if name not in users_seeds.modules:
                _latest[name] = mixed = number ^ _salts.get(name, _SEED_SALT)
                seed(mixed)

        return seed_random
    generators = _seeded_generators(module)

    def seeder(number: int) -> None:
        if name not in users_seeds.modules:
            mixed = number ^ _salts.get(name, 0)
            _latest[name] = words = [mixed & 0xFFFFFFFF, mixed >> 32]
            seed(words)
        generators[:] = number ^ _salts.get(DEFAULT_RNG, 0), 0, 0

    return seeder


def _notice_calls(module: ModuleType, function: str) -> None:
    """Wrap a function that reads or sets the state of the module's generator, so that `users_seeds` learns of it."""
    name, original = module.__name__, getattr(module, function)
    generator = original.__self__ if isinstance(original, MethodType) and name == "random" else None
    called = original if generator is None else original.__func__

    @wraps(called)
    def noticing(*args: Any, **kwargs: Any) -> Any:
        result = called(*args, **kwargs)
        if generator is None or args[0] is generator:
            if function != _GETTERS[name]:
                users_seeds.of_task |= {name}
            if users_seeds.is_watching:
                users_seeds.note_call(name, function, (*args[generator is not None :], *kwargs.values()), result)
        return result

    if generator is None:
        noticing.__module__, noticing.__qualname__ = name, function
        _replace(module, function, noticing)
    else:  # A pickle of the script binds the function of the class to the generator again.
        setattr(type(generator), function, noticing)
        setattr(module, function, getattr(generator, function))


def _replace(module: ModuleType, function: str, wrapper: Any) -> None:
    """Replace a function of a module, and also in the module that defines it, where pickle looks it up."""
    for owner in (sys.modules.get(getattr(getattr(module, function), "__module__", ""), module), module):
        setattr(owner, function, wrapper)


def _seeded_generators(module: Any) -> list[int]:
    """Patch `numpy.random.default_rng` so that a call without a seed derives one from the task's seed.

    Return the mutable state from which that follows: the task's seed, and the numbers of generators that the task and
    its imports have created so far. The import of `scipy.stats` creates some, but only in a worker's first task.
    """
    original = module.default_rng
    state = [0, 0, 0]

    @wraps(original)
    def default_rng(seed: Any = None) -> Any:
        if seed is None:
            state[1 + (is_importing := bool(being_imported()))] += 1
            seed = [state[0], 0, state[2]] if is_importing else state[:2]
        return original(seed)

    default_rng.made = state  # type: ignore[attr-defined]
    _replace(module, "default_rng", default_rng)
    return state

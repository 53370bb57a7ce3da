"""An actor with a real kind of state continues like a plain object after its worker is killed."""

import logging
import os
import pickle
import signal
import subprocess
import sys
from importlib.util import find_spec
from types import SimpleNamespace

import pytest
from tests.cluster.actors import real_kinds
from tests.waiting import TIMEOUT_S

import tasksprint
from tasksprint import Executor
from tasksprint.worker.actors import tensors
from tasksprint.worker.actors.outside_state import OutsideState
from tasksprint.worker.actors.saves import Saver

pytestmark = pytest.mark.warns

needs_torch = pytest.mark.skipif(not find_spec("torch"), reason="torch is not installed")


@pytest.fixture(scope="module")
def local():
    with Executor(2) as executor:
        yield executor.options(cores=0)


def warnings_but_for_kills(caplog):
    """The warning of a kill comes a second later, so it may be that of an earlier test."""
    return [message for message in caplog.messages if "a try has failed: the node was ended by SIGKILL" not in message]


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=[pytest.mark.slow] if kind.needs else []) for kind in real_kinds.ALL]
)
def test_an_actor_is_saved_exactly_or_says_why_not(local, kind):
    if kind.needs and not find_spec(kind.needs):
        pytest.skip(f"{kind.needs} is not installed")
    expected = local.submit(real_kinds.plain_outcomes, kind, 6)
    actor = local.options(saves="periodic" if kind.cause else "auto").actor(kind)
    found = [actor.change().result() for _ in range(3)]
    error = local.save(actor).exception()
    assert kind.cause in str(error) if kind.cause else error is None
    found.append(actor.change().result())
    os.kill(actor.pid().result(), signal.SIGKILL)
    found += [actor.change().result() for _ in range(2)]
    assert found == expected.result()
    local.kill(actor)


def test_a_check_leaves_the_live_process_alone_and_is_not_repeated(local, tmp_path, caplog):
    class Served(real_kinds.Kind):
        def __init__(self):
            self.count, self.model = 0, [7]

        def __getstate__(self):
            return {"count": self.count}

        def __setstate__(self, state):
            self.count, self.model = state["count"], [7]
            logging.getLogger("served").addHandler(logging.NullHandler())
            with open(tmp_path / "loads", "a") as file:
                file.write("x")

        def serve(self):
            self.count += 1
            return len(logging.getLogger("served").handlers)

    actor = local.actor(Served)
    assert [actor.serve().result() for _ in range(20)] == [0] * 20
    local.save(actor).result()
    assert (tmp_path / "loads").read_text() == "x"
    os.kill(actor.pid().result(), signal.SIGKILL)
    assert (actor.serve().result(), warnings_but_for_kills(caplog)) == (1, [])


@pytest.mark.parametrize("losing", ["__getstate__", "__setstate__", "neither"])
def test_a_loss_between_two_checks_is_an_error_although_a_cache_is_dropped_too(local, losing):
    class Limited(real_kinds.Kind):
        def __init__(self):
            self.count, self.cache, self.saved_cache = 1, {0: 0}, {}

        def __getstate__(self):
            return (str(self.count)[0] if losing == "__getstate__" else self.count), self.saved_cache

        def __setstate__(self, state):
            self.count, self.cache, self.saved_cache = int(state[0]), {}, {}
            if losing == "__setstate__":
                self.count %= 10

        def cube(self, number):
            if number not in self.cache:
                self.cache[number] = number**3
            return self.cache[number]

        def square(self, number):
            if number not in self.saved_cache:
                self.saved_cache[number] = number**2
            return self.saved_cache[number]

        def add(self):
            self.count += 1
            if self.count == 7:
                self.square(7)

    actor = local.actor(Limited)
    for _ in range(9):
        actor.add().result()
    os.kill(actor.pid().result(), signal.SIGKILL)
    error = actor.pid().exception()
    assert error is None if losing == "neither" else "loading has not rebuilt Limited.count." in str(error)
    local.kill(actor)


def test_a_restart_with_a_class_that_converts_the_state_is_no_loss(local, tmp_path):
    class Wallet:
        def __init__(self):
            self.money = 3

        def __setstate__(self, state):  # This stands for a module that has been edited.
            self.money = state["money"] * (100 if (tmp_path / "edited").exists() else 1)

        def read(self):
            return self.money

    wallet = local.named_actor("wallet", Wallet)
    local.save(wallet).result()
    (tmp_path / "edited").touch()
    local.restart(wallet, Wallet)
    assert wallet.read().result() > 3
    local.kill(wallet)


def test_a_state_that_only_the_live_process_can_load_is_saved(local, caplog):
    class Bound(list):
        def __getstate__(self):
            return os.getpid()

        def __setstate__(self, process):
            assert process == os.getpid()

    assert (local.save(local.actor(Bound)).result(), warnings_but_for_kills(caplog)) == (None, [])


def test_an_actor_does_not_continue_without_its_working_directory(local, tmp_path):
    class Simulation(real_kinds.Kind, list):
        def __init__(self):
            os.chdir(tmp_path)

    actor = local.named_actor("simulation", Simulation)
    actor.append(1).result()
    tmp_path.rmdir()
    os.kill(actor.pid().result(), signal.SIGKILL)
    errors = [actor.copy().exception() for _ in range(2)]
    assert all(f"cannot return to its working directory {tmp_path}" in str(error) for error in errors)
    assert isinstance(errors[-1], tasksprint.ActorFailed)
    tmp_path.mkdir()
    local.restart(actor)
    assert actor.copy().result() == [1]
    local.kill(actor)


def test_what_cannot_be_compared_is_saved_only_if_the_actors_class_creates_it_again(local):
    class Compressor:
        def __init__(self):
            self.__setstate__({})

        def __getstate__(self):
            return {"stream": None}

        def __setstate__(self, _):
            self.stream = __import__("zlib").compressobj()

        def add(self):
            self.stream.compress(b"a")

    class Holder(list):
        def __init__(self):
            self.part = Compressor()

    own, foreign = local.actor(Compressor), local.actor(Holder)
    own.add().result()
    assert local.save(own).result() is None
    assert "cannot be saved: self.part.stream is created again" in str(local.save(foreign).exception())


def test_a_save_is_refused_if_a_library_loses_state(local):
    class Visitor(list):
        def __init__(self):
            self.cookie = __import__("http.cookies").cookies.Morsel()
            self.cookie.visits = 3  # The pickle of a Morsel has only the attributes that it knows.

    assert "pickling loses self.cookie.visits" in str(local.save(local.actor(Visitor)).exception())


def test_the_finalizer_of_a_checked_copy_does_not_run(local, tmp_path):
    class Owner:
        def __init__(self, path):
            self.path = path
            path.touch()

        def __setstate__(self, state):
            vars(self).update(state)

        def __del__(self):
            self.path.unlink(missing_ok=True)

        def exists(self):
            return self.path.exists()

    owner = local.actor(Owner, tmp_path / "owned")
    assert local.save(owner).result() is None
    assert owner.exists().result()


@pytest.mark.slow
@needs_torch
def test_torch_has_one_sequence_in_an_actor_that_reads_do_not_disturb(local):
    class Sampler(real_kinds.Kind):
        def __init__(self):
            self.lock = __import__("threading").Lock()

        def draw(self):
            return __import__("torch").rand(1).item()

        peek = tasksprint.read_only(lambda self: self.draw())

    actor = local.options(saves="periodic").actor(Sampler)
    drawn = [method().result() for method in (actor.peek, actor.draw, actor.peek, actor.peek, actor.draw)]
    os.kill(actor.pid().result(), signal.SIGKILL)
    assert len({*drawn, actor.draw().result()}) == 6


SEEDS = """
import tasksprint

def draw(_=None):
    import torch
    return torch.rand(1).item()

def seed():
    import torch
    torch.manual_seed(5)

class Drawer:
    draw = staticmethod(draw)

def run(workers, **options):
    with tasksprint.Executor(workers, **options) as ex:
        return [ex.submit(draw).result(), *ex.map(draw, range(3)), ex.actor(Drawer).draw().result()]

first, users = run(1, seed=1), run(1, seed=1, initializer=seed)
seed()
print(first == run(2, seed=1), len(set(first)), users[:4] == [draw() for _ in range(4)], users[4] == users[0])
"""


@pytest.mark.slow
@needs_torch
def test_an_explicit_seed_makes_torch_reproducible_unless_the_user_has_seeded_it():
    done = subprocess.run(
        [sys.executable, "-c", SEEDS], capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False
    )
    assert done.stdout == "True 5 True True\n", done.stderr


def test_a_restart_converts_the_state_of_a_class_that_cannot_be_imported(local):
    def version(factor):
        class Account(real_kinds.Kind):
            def __init__(self):
                self.euros, self.itself = 3, self

            def read(self):
                return {**vars(self), "itself": self.itself is self}

            if factor is not None:

                def __setstate__(self, state):
                    self.cents, self.itself = state.get("cents") or state["euros"] * 100 // factor, state["itself"]

        return Account

    account = local.named_actor("account", version(None))
    with pytest.raises(tasksprint.CallFailed, match="ZeroDivisionError"):
        local.restart(account, version(0))
    assert account.read().result() == {"euros": 3, "itself": True}
    local.restart(account, version(1))
    os.kill(account.pid().result(), signal.SIGKILL)
    assert account.read().result() == {"cents": 300, "itself": True}


def test_the_generators_of_the_gpus_are_saved(monkeypatch):
    restored, generators = [], [b"first", b"second"]
    cuda = SimpleNamespace(is_initialized=lambda: True, get_rng_state_all=lambda: generators, device_count=lambda: 1)
    cuda.set_rng_state_all = restored.extend
    monkeypatch.setitem(sys.modules, "torch.cuda", cuda)
    for name in "_to_bytes", "_from_bytes":
        monkeypatch.setattr(tensors, name, bytes)
    (outside := OutsideState()).begin()
    pickled, buffers = Saver(outside).save([1], limit_bytes=1_000, running="")
    assert (pickle.loads(pickled, buffers=buffers), restored) == ([1], [b"first"])

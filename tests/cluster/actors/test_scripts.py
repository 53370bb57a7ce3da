"""Actors whose classes are in scripts and user modules that no client can read, and actors that outlive scripts."""

import os
import signal
import subprocess
import sys
from textwrap import dedent

import pytest
from tests.cluster.actors.classes import notes
from tests.waiting import TIMEOUT_S, wait_until

CLASSES = """
import dataclasses, os, time
import tasksprint

TAX = 2

@dataclasses.dataclass
class Order:
    price: int

class Shop:
    def __init__(self, padding, journal):
        self.orders, self.padding, self.journal = [Order(0)], padding, journal

    def add(self, price, gate=None):
        with open(self.journal, "a") as file:
            print(price, file=file)
        self.orders.append(Order(price * TAX))
        while gate and not os.path.exists(gate):
            time.sleep(0.01)
        return self.orders[-1]

    def keep(self, thing):
        self.thing = thing

    @tasksprint.read_only
    def total(self):
        return sum(order.price for order in self.orders) + getattr(self, "thing", int)()

def orders(count):
    yield from map(Order, range(count))
"""
START = """
import os, signal, sys
from tasksprint import Executor
address, name, journal, gate = sys.argv[1:]
"""


@pytest.fixture
def script(cluster, tmp_path, journal, gate):
    """Return a function that starts a script. Its classes are in the script itself, in a module, or nowhere."""
    started = []

    def start(body, classes=""):
        folder = tmp_path / str(len(started))
        folder.mkdir()
        if classes == "module":
            (folder / "shops.py").write_text(CLASSES)
        head = {"": "", "script": CLASSES, "module": "from shops import *"}[classes]
        (folder / "main.py").write_text(head + START + dedent(body))
        command = [sys.executable, "main.py", cluster.address, tmp_path.name, journal, gate]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        started.append(subprocess.Popen(command, cwd=folder, env=os.environ | cluster.variables, **pipes))
        return started[-1]

    yield start
    for process in started:
        with process:
            process.kill()


def output(process, exit_code=0):
    printed, _ = process.communicate("\n", timeout=TIMEOUT_S)
    assert process.returncode == exit_code
    return printed.splitlines()


@pytest.mark.faults
@pytest.mark.parametrize("classes", ["script", pytest.param("module", marks=pytest.mark.slow)])
def test_a_saved_state_is_loaded_on_a_machine_that_has_never_seen_its_classes(cluster, script, journal, classes):
    """One of the classes has reached the actor only as the argument of a method."""
    body = """
    class Bonus:
        def __call__(self):
            return 1000

    with Executor(address) as ex:
        shop = ex.actor(Shop, bytes(100_000), journal)
        shop.keep(Bonus())
        print(shop.add(1).result() == Order(2), ex.save(shop).result(), flush=True)
        input()
        print(shop.add(10).result() == Order(20), shop.total().result())
        print(list(ex.stream(orders, 2)) == [Order(0), Order(1)])
    """
    process = script(body, classes)
    assert process.stdout.readline() == "True None\n"
    cluster.kill(*cluster.hosts(), with_disk=True)
    assert output(process) == ["True 1022", "True"]
    assert notes(journal) == ["1", "10"]


@pytest.mark.faults
def test_a_small_state_that_is_saved_twice_survives_all_clients(cluster, script):
    """The second save may have to load the first, so the script's code is sent with it."""
    body = """
    with Executor(address) as ex:
        shop = ex.actor(Shop, b"", journal)
        shop.add(1)
        print(ex.save(shop).result(), ex.save(shop).result(), flush=True)
        input()
        print(shop.total().result())
    """
    process = script(body, "script")
    assert process.stdout.readline() == "None None\n"
    for name in cluster.running():
        cluster.kill(name, with_disk=True)
    cluster.heal()
    assert output(process) == ["2"]


@pytest.mark.faults
@pytest.mark.parametrize(
    ("classes", "padding", "is_killed"),
    [("module", 0, False), ("script", 100_000, True), pytest.param("script", 100_000, False, marks=pytest.mark.slow)],
)
def test_pending_calls_survive_their_script_and_then_their_machine(
    cluster, script, journal, gate, classes, padding, is_killed
):
    first = f"""
    ex = Executor(address, name=name)
    shop = ex.named_actor("shop", Shop, bytes({padding}), journal)
    shop.add(1).result()
    ex.save(shop).result()
    shop.add(10, gate)
    for _ in range(50):
        shop.add(100)
    shop.total()
    ex.options(cores=0).submit(int).result()  # The calls before it are on the cluster by now.
    input()
    """
    process = script(first + f"os.kill(os.getpid(), signal.SIGKILL) if {is_killed} else None", classes)
    wait_until(lambda: "10" in notes(journal), "the call did not start")
    output(process, -signal.SIGKILL if is_killed else 0)
    cluster.kill(*cluster.hosts(), with_disk=True)
    gate.touch()
    wait_until(lambda: notes(journal).count("100") == 50, "the calls did not continue without their script")
    cluster.heal()  # A large state needs a second client.

    later = """
    with Executor(address, name=name) as ex:
        shop = ex.get_actor("shop")
        print(shop.total().result(), len(ex.futures()))
        print(ex.save(shop).result(), flush=True)
        input()
        shop.keep(lambda: 1)
        print(shop.total().result())
        ex.end()
    """
    process = script(later)
    assert [process.stdout.readline() for _ in range(2)] == ["10022 1\n", "None\n"]
    assert cluster.kill_workers(*cluster.hosts())
    assert output(process) == ["10023"]
    assert notes(journal) == ["1", "10", "10", *["100"] * 50]


@pytest.mark.slow
def test_an_actor_keeps_its_code_until_it_is_replaced(cluster, script):
    first = """
    with Executor(address, name=name) as ex:
        ex.named_actor("shop", Shop, b"", journal).add(1)
        unnamed = ex.options(cores=0).actor(Shop, b"", journal)
    """
    output(script(first, "script"))
    wait_until(lambda: [row["name"] for row in cluster.status()["actors"]] == ["shop"], "an unnamed actor has stayed")
    later = """
    TAX = 3
    with Executor(address, name=name) as ex:
        shop = ex.named_actor("shop", Shop, b"", journal)
        print(shop.add(10).result().price, shop.total().result())
        ex.kill(shop)
        shop = ex.named_actor("shop", Shop, b"", journal)
        print(shop.add(10).result().price, shop.total().result())
        ex.end()
    """
    assert output(script(later, "script")) == ["20 22", "30 30"]

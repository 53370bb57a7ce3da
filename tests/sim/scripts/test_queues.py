"""What calls put into the script's queues while their machines die."""

import dataclasses
import queue
import time

import pytest
from tests.sim.scripts.events import event
from tests.sim.scripts.planned_faults import crash, later, stall

import tasksprint

pytestmark = pytest.mark.integration
RERUN_S = 40  # By then, a call whose machine has died is running on another.


class Queue(queue.Queue):
    """The queues of `multiprocessing` block in the kernel, where virtual time does not pass."""

    def lent(self, ex):
        self._maxsize = self.maxsize or 1 << 40
        return Lent(ex._session.data.queues().reduce(self))


@dataclasses.dataclass
class Lent:
    reduction: tuple

    def __reduce__(self):
        return self.reduction


@dataclasses.dataclass
class Row:
    number: int


def train(results, make, pause_s):
    results.put("started")
    for epoch in range(tasksprint.restored(0), 10):
        results.put(make(epoch))
        time.sleep(pause_s)
        event(f"put {epoch}")
        if epoch % 3 == 0:
            tasksprint.checkpoint(epoch + 1)
            time.sleep(pause_s)


@pytest.mark.parametrize("items", ["rows", "equal"])
def test_each_item_arrives_once_when_a_call_continues_from_checkpoints(simulate, items):
    def script(ex, items):
        results, make = Queue(), Row if items == "rows" else lambda _: "tick"
        ex.submit(train, results.lent(ex), make, 2).result()
        assert list(results.queue) == ["started", *map(make, range(10))], results.queue

    events = simulate(script, {name: crash(name) for name in ("put 5", "put 8")}, items=items)
    assert (events.count("put 0"), events.count("put 4"), events.count("put 7")) == (1, 2, 2)


def test_a_checkpoint_waits_for_the_items_before_it(simulate):
    def script(ex):
        def work(results):
            if not tasksprint.restored():
                results.put("a")
                time.sleep(1)
                results.put("b")  # The letter of this item waits for room, so the next item stays in the worker.
                time.sleep(1)
                results.put("c")
                event("put")
                tasksprint.checkpoint(True)
                time.sleep(10)
            results.put("d")

        results = Queue(1)
        future = ex.submit(work, results.lent(ex))
        time.sleep(RERUN_S)
        assert [results.get(timeout=RERUN_S) for _ in range(4)] == list("abcd")
        future.result()
        assert results.empty()

    simulate(script, {"put": later(5, crash("put"))})


def download(results, submitted_s):
    for page in range(10) if time.time() < submitted_s + 5 else reversed(range(10)):
        results.put(page)
        time.sleep(1)
        event(f"page {page}")


@pytest.mark.parametrize("fault", [crash("page 5"), stall("page 5", 30)], ids=["crash", "stall"])
def test_each_item_arrives_once_when_another_run_has_another_order(simulate, fault):
    def script(ex):
        results = Queue()
        ex.submit(download, results.lent(ex), time.time()).result()
        time.sleep(RERUN_S)
        assert sorted(results.queue) == list(range(10)), results.queue

    assert simulate(script, {"page 5": fault})[-1] == "page 0"


def test_a_result_does_not_overtake_the_items_that_an_earlier_run_has_left_waiting(simulate):
    def script(ex):
        def work(results):
            for number in range(3):
                results.put(number)
            time.sleep(1)
            event("put")

        results = Queue(1)
        future = ex.submit(work, results.lent(ex))
        time.sleep(RERUN_S)
        assert not future.done()
        assert [results.get() for _ in range(3)] == [0, 1, 2]
        future.result()
        assert results.empty()

    simulate(script, {"put": crash("put")})


def test_an_item_that_found_the_queue_full_cancels_nothing(simulate):
    def script(ex):
        def work(results):
            results.put_nowait("a")
            try:
                results.put_nowait("b")
            except queue.Full:
                event("full")
                time.sleep(1000)

        results = Queue(1)
        future = ex.submit(work, results.lent(ex))
        time.sleep(10)
        assert results.get() == "a"
        event("read")
        future.result()
        assert list(results.queue) == ["b"]

    simulate(script, {"read": crash("full")})


class Ticker:
    def __init__(self, results):
        self.results, self.count = results, 0

    def tick(self):
        self.count += 1
        self.results.put("tick")
        event(f"tick {self.count}")

    async def later(self):
        self.results.put("tock")


def test_equal_items_of_an_actors_calls_all_arrive(simulate):
    def script(ex):
        results = Queue()
        ticker = ex.actor(Ticker, results.lent(ex))
        for _ in range(20):
            ticker.tick().result()
            ticker.later().result()
        assert list(results.queue) == ["tick", "tock"] * 20, results.queue

    simulate(script, {"tick 12": crash("tick 12")})

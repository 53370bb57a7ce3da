"""The results of a `map` arrive in order on a slow link, without leaving a fast link idle. Time is virtual."""

import asyncio

from tasksprint.executor.runtime.fetch_order import FetchOrder
from tasksprint.limits import MIB
from tasksprint.sim.runtime.loop import LoopClock, VirtualLoop
from tasksprint.sim.runtime.world import World

STEP_S, SIZE, COUNT = 0.05, 4 * MIB, 24


def arrivals(link_rate, client_rate=lambda number: float("inf")):
    """Return the time at which each result arrives, if all are ready at once and share the link equally."""
    world, running, times, received = World(0), set(), {}, [0]
    loop, order = VirtualLoop(world, LoopClock()), FetchOrder(lambda: received[0])

    async def fetch(number):
        async with order.turn(number, SIZE):
            running.add(number)
            left = SIZE
            while left > 0 and loop.time() < 1_000:
                await asyncio.sleep(STEP_S)
                moved = STEP_S * min(link_rate / len(running), client_rate(number))
                left, received[0] = left - moved, received[0] + moved
            running.remove(number)
        times[number] = loop.time()

    loop.run(lambda: [loop.create_task(fetch(number)) for number in reversed(range(COUNT))])
    world.run(2_000 * 10**6)
    return [times[number] for number in range(COUNT)]


def test_a_slow_link_delivers_the_results_in_order():
    times = arrivals(2 * MIB)
    assert times == sorted(times)
    assert times[0] < times[-1] / 10


def test_slow_clients_behind_a_fast_link_send_at_once():
    assert arrivals(1_000 * MIB, lambda number: MIB)[-1] < COUNT * SIZE / MIB / 5


def test_results_that_never_arrive_do_not_hold_up_the_others():
    assert max(arrivals(100 * MIB, lambda number: 0 if number < 3 else 100 * MIB)[3:]) < 20

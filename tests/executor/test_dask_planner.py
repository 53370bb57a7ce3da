"""Tests of the planning of Dask bundles, on a model of a cluster in virtual time."""

import heapq
import itertools
import random
from collections import Counter

import pytest
from tests.dask_graphs import SHAPES, generate

pytest.importorskip("dask")

from dask.order import order
from dask.task_spec import Alias, Task, TaskRef

from tasksprint.executor.dask import bundles
from tasksprint.executor.dask.annotations import Requirements
from tasksprint.executor.dask.bundles import Layout, Sharing
from tasksprint.executor.dask.costs import TARGET_S, Costs
from tasksprint.executor.dask.planner import Planner
from tasksprint.executor.dask.results import LIMIT
from tasksprint.executor.dask.shuffle import Splits
from tasksprint.executor.dask.state import GraphState
from tasksprint.limits import MIB


class Model:
    """Runs a graph as `Computation` and a cluster would, and checks that each task runs once, after its inputs."""

    def __init__(self, graph, wanted, seconds, *, size=0, slots=2, round_trip_s=0.0, sharing=lambda key: Sharing.ANY):
        state = GraphState({}, graph, set(wanted), {}, [])
        self.tasks, self.costs, self.dependents = state.tasks, Costs(state.tasks), state.dependents
        annotations = lambda key: (0, Requirements())  # noqa: E731
        layout = Layout(self.tasks, state.dependents, order(graph), Splits(), self.costs, annotations, sharing)
        self.planner = Planner(layout, lambda key: type(graph[key]) is Alias, sends_ahead=True, queues_calls=True)
        self.seconds, self.size, self.slots, self.round_trip_s = seconds, size, slots, round_trip_s
        self.now_s, self.free_s, self.ends, self.numbers = 0.0, [0.0] * slots, [], itertools.count()
        self.exists_s, self.finished, self.plans, self.void = {}, set(), [], set()
        self.stored, self.stored_count, self.stored_peak = set(), 0, 0
        while self.send():
            self.receive()
        assert self.finished == self.tasks.keys()

    def send(self):
        while self.planner.trivial:
            key = self.planner.trivial.pop()
            self.exists_s[key] = self.now_s
            self.finish(key)
            self.planner.finish_task(key)
        while (plan := self.planner.next_plan(self.slots, self.round_trip_s)) is not None:
            self.plans.append(plan)
            self.run(plan)
        return self.ends

    def run(self, plan):
        inputs = {each for key in plan.keys for each in self.tasks[key].dependencies if each in self.tasks}
        inputs -= set(plan.keys)
        if not inputs <= self.exists_s.keys():  # A source stops early, so the planner has to withdraw this plan.
            assert plan.sources
            heapq.heappush(self.ends, (float("inf"), next(self.numbers), plan, None))
            return
        arrival_s = self.now_s + self.round_trip_s / 2
        start_s = max(heapq.heappop(self.free_s), arrival_s, *(self.exists_s[each] for each in inputs))
        took = []
        for position, key in enumerate(plan.keys):
            took.append(self.seconds(key))
            if sum(took) > LIMIT * max(plan.seconds, TARGET_S) and position in plan.stops:
                break
        end_s = start_s + sum(took)
        assert not self.exists_s.keys() & plan.keys, "a task runs twice"
        self.exists_s |= dict.fromkeys(plan.keys[: len(took)], end_s)
        heapq.heappush(self.free_s, end_s)
        heapq.heappush(self.ends, (end_s + self.round_trip_s / 2, next(self.numbers), plan, took))

    def receive(self):
        end_s, _, plan, took = heapq.heappop(self.ends)
        if plan in self.void:
            assert took is None, "a plan that could run was withdrawn"
            return
        assert not plan.sources
        self.now_s, done = end_s, plan.keys[: len(took)]
        self.costs.measure(plan.keys, took, [self.size] * len(took), 0)
        self.void.update(self.planner.end(plan, len(took)))
        for key in done:
            self.finish(key)
        outputs = {key for key in done if not self.dependents[key] <= self.finished}
        self.stored = {key for key in self.stored if not self.dependents[key] <= self.finished} | outputs
        self.stored_count, self.stored_peak = self.stored_count + len(outputs), max(self.stored_peak, len(self.stored))

    def finish(self, key):
        assert key not in self.finished
        assert all(each in self.finished or each not in self.tasks for each in self.tasks[key].dependencies)
        self.finished.add(key)


def grid(width, depth, name=lambda level: "x"):
    """Return a graph in which each task needs the whole previous level, and its last level."""
    graph, keys = {}, []
    for level in range(depth):
        inputs, keys = list(map(TaskRef, keys)), [(name(level), level, column) for column in range(width)]
        graph |= {key: Task(key, max, *inputs) for key in keys}
    return graph, keys


def tree(leaves, fan_in=8):
    keys = [("leaf", number) for number in range(leaves)]
    graph = {key: Task(key, int) for key in keys}
    while len(keys) > 1:
        groups = {("sum", len(keys), at): keys[at : at + fan_in] for at in range(0, len(keys), fan_in)}
        graph |= {key: Task(key, max, *map(TaskRef, group)) for key, group in groups.items()}
        keys = list(groups)
    return graph, keys


@pytest.mark.integration
@pytest.mark.parametrize("shape", SHAPES)
def test_each_task_runs_once_whatever_the_durations_and_limits(shape, monkeypatch):
    voided = 0
    for seed in range(25):
        choose = random.Random(seed)
        monkeypatch.setattr(bundles, "TASKS_MAX", choose.choice([3, 1_000]))
        monkeypatch.setattr(bundles, "CHAIN_TASKS", choose.choice([2, 50]))
        graph, wanted = generate(seed, shape, 150)
        seconds = {key: choose.choices([1e-5, 0.02, 3], [40, 2, 1])[0] for key in graph}
        sharing = {key: choose.choices(list(Sharing), [30, seed % 2, seed % 2, seed % 2])[0] for key in graph}
        options = {"size": choose.choice([0, 30 * MIB]), "slots": choose.choice([1, 2, 9]), "sharing": sharing.get}
        model = Model(graph, wanted, seconds.get, round_trip_s=choose.choice([0, 0.2]), **options)
        voided += len(model.void)
        for plan in model.plans:
            assert {sharing[key] for key in plan.keys} == {plan.sharing}
            assert len(plan.keys) == 1 or plan.sharing in (Sharing.ANY, Sharing.CHAIN)
    assert voided


def letters(number):
    return "".join("ghijklmnop"[int(digit)] for digit in str(number))


@pytest.mark.parametrize("name", [lambda level: "x", lambda level: f"x-{level}", letters], ids=["one", "loop", "own"])
def test_round_trips_do_not_grow_with_the_depth(name):
    shallow, deep = (Model(*grid(2, depth, name), lambda key: 1e-5, round_trip_s=0.2).now_s for depth in (20, 60))
    assert deep < shallow + 0.1 < 0.2 * 4


def test_a_deep_graph_of_slow_tasks_hides_its_round_trips():
    assert Model(*grid(2, 50), lambda key: 0.15, round_trip_s=0.2).now_s < 50 * 0.15 + 3 * 0.2


@pytest.mark.parametrize("seconds", [0.02, 0.2, 60])
@pytest.mark.parametrize(("width", "depth", "slots"), [(2, 1, 2), (2, 30, 2), (64, 1, 8), (8, 10, 8)])
def test_slow_tasks_use_all_slots(width, depth, slots, seconds):
    assert Model(*grid(width, depth), lambda key: seconds, slots=slots).now_s < 1.2 * width * depth * seconds / slots


def test_tasks_that_turn_out_to_be_slow_are_spread_again():
    graph, keys = grid(400, 1)
    ranks = order(graph)
    assert Model(graph, keys, lambda key: 1e-5 if ranks[key] < 300 else 10, slots=4).now_s < 1.2 * 100 * 10 / 4


@pytest.mark.integration
def test_the_calls_per_task_do_not_grow_with_the_graph():
    small, large = (Model(*tree(leaves), lambda key: 1e-5) for leaves in (1_000, 10_000))
    assert len(large.plans) < 10 * len(small.plans) < 400
    assert max(len(plan.keys) for plan in large.plans) <= bundles.TASKS_MAX


@pytest.mark.integration
@pytest.mark.parametrize("size", [MIB, 20 * MIB, 2 * bundles.BYTES])
def test_large_values_stream(size):
    model = Model(*tree(2_048, 4), lambda key: 0.001, size=size)
    assert model.stored_peak < 80
    assert model.stored_count < 300 or size > bundles.BYTES


def test_a_bundle_holds_no_more_than_its_bytes():
    model = Model(*tree(512, 512), lambda key: 1e-5, size=bundles.BYTES // 10)
    assert max(Counter(key[0] for key in plan.keys)["leaf"] for plan in model.plans) <= 10

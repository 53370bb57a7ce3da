"""How a client runs the steps of the actors that it hosts."""

from msgspec.structs import replace
from tests.client.harness import INFO, JOB, ClientHarness, assign, result, supplier

from tasksprint.client.core import effects
from tasksprint.view.client_changes import Assign, Cancel, GiveBack, JobEnded
from tasksprint.view.operations import Failed, Returned
from tasksprint.wire.direct_calls import DirectCall


def step(task: int, *needs: tuple[int, str], actor: int = 1, gpus: int = 0) -> Assign:
    return replace(assign(task, *needs), actor=actor, gpus=gpus)


def hosting(*actors: int, slots: int = 1, gpus: int = 0) -> ClientHarness:
    harness = ClientHarness(slots=slots)
    harness.client.slots.gpus = gpus
    harness.join(replace(INFO, actors=list(actors)))
    return harness


def tasks_of(runs: list[effects.Run]) -> list[int]:
    return [run.assign.task for run in runs]


def test_steps_run_one_at_a_time_in_order_on_the_node_of_their_actor() -> None:
    harness = hosting(1, slots=4)
    harness.view(step(3), step(1), step(2))
    runs = []
    for _ in range(3):
        (run,) = harness.run()
        harness.finish(run, result(run_us=10))
        runs.append(run)
    assert tasks_of(runs) == [1, 2, 3] and len({run.node for run in runs}) == 1
    harness.view(assign(4), step(5, actor=5))
    assert len({run.node for run in (runs[0], *harness.run())}) == 3


def test_no_step_overtakes_one_that_waits_for_its_input() -> None:
    harness = hosting(1)
    harness.view(supplier(7), step(8, (7, "value")), step(9))
    assert harness.run() == []
    harness.view(Cancel(JOB, 8, 1))
    assert tasks_of(harness.run()) == [9]


def test_a_step_never_waits_for_a_slot_and_takes_one_only_while_it_runs() -> None:
    harness = hosting(1)
    harness.view(assign(1), assign(2))
    (ordinary,) = harness.run()
    harness.view(step(3))
    (running,) = harness.run()
    harness.finish(ordinary, result())
    assert harness.run() == []
    harness.finish(running, result())
    assert tasks_of(harness.run()) == [2]


def test_an_idle_node_stays_until_its_actor_leaves_or_its_job_ends() -> None:
    harness = hosting(1, 2)
    harness.view(step(1), step(2, actor=2))
    first, second = harness.run()
    for run in (first, second):
        harness.finish(run, result())
    harness.advance(100)
    assert harness.take(effects.StopNode) == []
    harness.view(replace(INFO, actors=[2]))
    assert harness.take(effects.StopNode) == [effects.StopNode(first.node)]
    harness.view(JobEnded(JOB))
    assert harness.take(effects.StopNode) == [effects.StopNode(second.node)]


def test_a_step_is_not_given_back() -> None:
    harness = hosting(1)
    harness.view(step(1), step(2), assign(3), GiveBack(JOB, 2, 1), GiveBack(JOB, 3, 1))
    assert [report.task for report in harness.reported(Returned)] == [3]


def test_an_actor_keeps_its_gpu_while_it_is_idle() -> None:
    harness = hosting(1, slots=2, gpus=1)
    harness.view(replace(assign(1), gpus=1))
    (ordinary,) = harness.run()
    harness.view(step(2, gpus=1), replace(assign(3), gpus=1))
    assert harness.run() == []
    harness.finish(ordinary, result())
    (running,) = harness.run()
    assert running.assign.task == 2
    harness.finish(running, result())
    assert harness.run() == []
    harness.view(INFO)
    assert tasks_of(harness.run()) == [3]


def test_a_node_that_dies_while_it_is_idle_is_replaced_for_the_next_step() -> None:
    harness = hosting(1)
    harness.view(step(1))
    (first,) = harness.run()
    harness.finish(first, result())
    assert harness.client.slots.node_gone(first.node) is None
    harness.view(step(2))
    (second,) = harness.run()
    assert second.node != first.node and harness.reported(Failed) == []


def test_a_node_that_cannot_start_fails_the_step_that_waits_for_it() -> None:
    harness = hosting(1)
    harness.view(step(1), step(2))
    (node,) = harness.starts()
    failed = harness.client.slots.node_gone(node)
    assert failed is not None and failed.assign.task == 1


def test_a_direct_call_is_admitted_once_and_only_until_the_next_step() -> None:
    harness = hosting(1)

    def admit(serial: int, after: int, actor: int = 1) -> int:
        return harness.client.slots.admit_direct(JOB, DirectCall("job", serial, after, "add", b"{}", 0, actor))

    harness.view(step(5))
    (run,) = harness.run()
    assert not admit(1, 5), "the step is still running"
    harness.finish(run, result())
    assert [admit(1, 4), admit(1, 5, actor=2), admit(1, 5), admit(1, 5), admit(2, 9)] == [0, 0, run.node, 0, run.node]
    harness.view(replace(step(6), memory=1_000))
    harness.finish(*harness.run(), result())
    assert not admit(3, 9), "a direct call would lift the memory limit"

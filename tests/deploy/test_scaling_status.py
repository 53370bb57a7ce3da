"""How the autoscaler's status reaches users: in an Executor's warnings, in `status` and in the metrics."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tasksprint.autoscaling_policy import Allocation, Memory, Phase, Rules
from tasksprint.cli.jobs.autoscaler_status import show_autoscaler
from tasksprint.deploy.slurm.commands import Element
from tasksprint.deploy.slurm.scaling_status import describe
from tasksprint.executor.runtime.stall_warnings import StallWarnings
from tasksprint.view.placement.demand import ClientLoad, Demand
from tasksprint.view.state.records import Need
from tasksprint.wire.scaling import AllocationStatus, ScalingStatus

STATUS = msgspec.to_builtins(
    ScalingStatus(
        5, {"live": 0, "pending": 1, "without_client": 0}, [AllocationStatus("7_0", "gpu", "PENDING", "QOS", 0, 60)],
        why="it waits for QOS",
    )
)  # fmt: skip


def job_status(why: str, error: str = "", *, is_stuck: bool = True) -> dict[str, Any]:
    rows = [{"task": 1, "code": "no_client", "reason": "waits"}] * is_stuck
    return {"autoscaler": {"why": why, "error": error}, "unplaceable_tasks": rows, "unplaceable": ["task 1 waits"]}


def test_an_executor_warns_once_for_each_reason_unless_the_wait_is_short(caplog: pytest.LogCaptureFixture) -> None:
    warnings = StallWarnings({}, None)
    for why, stalled_s in (("starting", 1), ("Priority", 7), ("Priority", 12), ("Resources", 17), ("Priority", 22)):
        warnings.read(job_status(why), stalled_s)
    assert caplog.messages == ["task 1 waits; Priority", "task 1 waits; Resources"]


def test_an_executor_warns_of_an_error_at_once_even_if_it_has_machines(caplog: pytest.LogCaptureFixture) -> None:
    warnings = StallWarnings({}, None)
    for error, is_stuck in (("first", True), ("first", False), ("second", False), ("second", False)):
        warnings.read(job_status(error, error, is_stuck=is_stuck), 1)
    assert caplog.messages == ["task 1 waits; first", "the cluster may get fewer machines than it needs: second"]


def test_an_executor_warns_again_if_a_task_loses_its_machine(caplog: pytest.LogCaptureFixture) -> None:
    warnings = StallWarnings({}, None)
    for is_stuck in (True, True, False, True):
        warnings.read(job_status("", is_stuck=is_stuck), 10)
    assert caplog.messages == ["task 1 waits"] * 2


def test_an_allocation_whose_client_has_joined_is_not_shown_as_pending() -> None:
    queue = [(Element("7", 0, "PENDING", "Priority", 60, 60), Allocation("7_0", 0, Phase.PENDING, clients=("a",)))]
    demand = Demand([], [ClientLoad("a", Need(1, (), 0), 0, False)])
    status = describe("lab", {"": Rules(0, 5, 60)}, {"": Memory()}, 0, queue, demand, "")
    assert (status.allocations[0].state, status.allocations[0].reason, status.why) == ("RUNNING", "", "")


def test_status_lists_the_allocations_and_the_reason(capsys: pytest.CaptureFixture[str]) -> None:
    show_autoscaler(STATUS)
    heading, _, row, why = capsys.readouterr().out.strip().splitlines()
    assert heading == "autoscaler: 1 pending of at most 5 allocations" and why == "it waits for QOS"
    assert row.split()[:3] == ["7_0", "gpu", "PENDING"] and row.endswith("QOS")


def test_the_metrics_carry_the_reason() -> None:
    pytest.importorskip("prometheus_client")
    from tasksprint.dashboard.scaling_metrics import scaling_metrics

    samples = [sample for metric in scaling_metrics(STATUS) for sample in metric.samples]
    assert {sample.name: sample.labels for sample in samples if sample.value} == {
        "tasksprint_allocations_pending": {},
        "tasksprint_autoscaler_shortage": {"why": "it waits for QOS"},
    }

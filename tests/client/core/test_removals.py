"""A client deletes the data of a removed job only once it has stopped working on that job."""

from msgspec.structs import replace
from tests.client.harness import INFO, JOB, JOB_ID, ClientHarness

from tasksprint.client.core.effects import EraseJobs
from tasksprint.view.client_changes import JobEnded, Removal
from tasksprint.wire import messages as wire


def test_a_removal_waits_for_the_end_of_its_job_and_of_the_job_that_copies_its_files():
    harness = ClientHarness()
    harness.join(replace(INFO, job=JOB + 1, job_id="companion", belongs_to=JOB_ID))
    active, other = Removal(1, JOB_ID, ""), Removal(2, "other", "")
    harness.receive(wire.RemovedJobs([active, other]))
    harness.view(JobEnded(JOB))
    assert harness.take(EraseJobs) == [EraseJobs([other])]
    harness.view(JobEnded(JOB + 1))
    assert harness.take(EraseJobs) == [EraseJobs([active])]
    harness.client.session.poll()
    assert harness.sent(wire.Poll)[-1].removal == other

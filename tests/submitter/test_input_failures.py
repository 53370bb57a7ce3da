"""The error of a call whose data has not reached a client names the cause."""

import errno
from types import SimpleNamespace

from tasksprint.executor import outcomes
from tasksprint.submitter.input_failures import InputFailures
from tasksprint.view.tasks.tasks import FAILED, blame
from tasksprint.wire.messages import CallEnd


def errors_of_chain(error, *names):
    """Return the errors of tasks that each need the one before, if the first one fails."""
    failures, found = InputFailures(), []
    for number, name in enumerate(names, 1):
        found.append(failures.explained(CallEnd(number, "failed", {}, error, 0, "", name)).error)
        error = blame(SimpleNamespace(state=FAILED, error=error, number=number, spec=SimpleNamespace(name=name)))
    return found


def test_a_full_disk_is_named_through_any_number_of_tasks():
    *_, last = errors_of_chain("disk: [Errno 28] free space in /d (the last of 9 tries)", "$given", "$given", "f", "g")
    error = outcomes.failure("call 2", last)
    assert isinstance(error, OSError) and error.errno == errno.ENOSPC
    assert str(error).endswith("the copy of the working directory: [Errno 28] free space in /d")


def test_the_failure_of_a_call_is_not_taken_for_that_of_the_next():
    assert errors_of_chain("timeout: 1 s", "f", "g")[1] == "prerequisite_failed: task 1 (f) failed"

"""Tests when the calls of earlier processes count as loaded."""

import threading
from types import SimpleNamespace
from unittest.mock import Mock

from tasksprint.executor.runtime.named_calls import NamedCalls
from tasksprint.submitter.caller_job import End


def test_outcomes_that_arrive_with_the_job_are_adopted_before_the_calls_count_as_loaded():
    job = Mock(
        first_task=2, calls=SimpleNamespace(job_id="job", running=[], names=[], has_history=True, acknowledge=Mock())
    )
    job.thread.lock = threading.RLock()
    named = NamedCalls(job, Mock(), Mock())
    named.adopt_running()
    assert not named.loaded.done()
    named.adopt_ended(End(1, "done", {}, "", 0, "", "square"))
    named.check_loaded()
    assert [call.task for call in named.all()] == [1]

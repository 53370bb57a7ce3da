"""A pytest plugin that runs another project's tests on TaskSprint, and counts those that really submit a call.

For joblib, suites.py makes Python load this file at startup, so that it also works in scripts that the tests run.
$SUITE names the library. $SUITE_RECORD names the file that lists the tests that have submitted a call.
"""

import functools
import json
import os
import sys

_recorded = set()


def _recording(function):
    @functools.wraps(function)
    def recorded(*args, **kwargs):
        test = os.environ.get("PYTEST_CURRENT_TEST", "")
        if test.endswith(" (call)") and test not in _recorded:
            _recorded.add(test)
            with open(os.environ["SUITE_RECORD"], "a") as record:
                print(test.removesuffix(" (call)"), file=record)
        return function(*args, **kwargs)

    return recorded


def _install():
    from tasksprint import Executor
    from tasksprint.executor.map.items import ItemSubmitter
    from tasksprint.executor.submission import Submission

    mapped = Submission.mapped
    Executor.submit = _recording(Executor.submit)
    ItemSubmitter.submit = _recording(ItemSubmitter.submit)
    Submission.mapped = lambda *args, **kwargs: _recording(mapped(*args, **kwargs))
    if os.environ.get("SUITE") == "joblib":
        import tasksprint.joblib

        tasksprint.joblib.register()


def pytest_sessionstart():
    if os.environ.get("SUITE") == "dask":
        import dask.base

        import tasksprint.dask
        from tasksprint.executor.dask.calls import GraphCall

        GraphCall.__init__ = _recording(GraphCall.__init__)
        scheduler = tasksprint.dask.scheduler(tasksprint.Executor(**json.loads(os.environ["SUITE_CLUSTER"])))
        dask.config.set(scheduler=scheduler)
        # Dask's `assert_eq` uses the scheduler named "sync", whatever is configured.
        dask.base.named_schedulers["sync"] = scheduler


def pytest_unconfigure(config):
    stats = config.pluginmanager.get_plugin("terminalreporter").stats
    with open(os.environ["SUITE_RECORD"], "a+") as record:
        record.seek(0)
        reached = set(record.read().splitlines())
    passed, failed = ({report.nodeid for report in stats.get(outcome, [])} for outcome in ("passed", "failed"))
    print(f"of the tests that reached TaskSprint, {len(passed & reached)} passed and {len(failed & reached)} failed")


# TaskSprint's own daemons and nodes are not patched.
if not any(word.startswith("tasksprint") for word in sys.orig_argv[1:4]):
    _install()

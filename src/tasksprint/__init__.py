"""TaskSprint runs Python functions, and programs in any language, on many cores and machines, even if some fail.

- `Executor` runs Python functions on a cluster. These may call `report`, `checkpoint` and `restored`.
- `Executor.actor` returns an `Actor`, whose class may use `read_only`, and `Executor.stream` returns a `Stream`.
- `Pool` runs functions with the interface of `multiprocessing.Pool`.
- `replace_pools` runs the process pools that other code opens on a cluster.
- `Scheduler`, `Node`, `task` and `File` are for writing a job.
- `Cluster` submits jobs and manages them.

The public interface is what the manual shows of the names in `__all__`, and of these names in other modules:

- `tasksprint.dask`: `get`, `scheduler`
- `tasksprint.executor.collection`: `Collection`
- `tasksprint.executor.mapreduce`: `InputWarning`
- `tasksprint.executor.pool.iterators`: `ResultIterator`
- `tasksprint.executor.pool.results`: `AsyncResult`
- `tasksprint.joblib`: `register`
- `tasksprint.programs.check`: `check_scheduler`, `passed`
- `tasksprint.storage`: `StorageError`

Everything else is internal, and may change in any release. That includes the members of these classes that the manual
does not show. Code that exists only for the stored data of earlier releases is in the package `legacy`, or has that
word in a comment. `stored_names` keeps their pickles readable.

Each name is imported when it is first used, so that importing any part of TaskSprint stays fast.
"""

import sys

from tasksprint.basics import seed_watch as _seed_watch
from tasksprint.stored_names import install as _install_stored_names

_install_stored_names()

# Exempt our modules from `PYTHON_LAZY_IMPORTS=all`, because their import hooks must not start imports of their own.
if sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all":
    _is_lazy = sys.get_lazy_imports_filter() or (lambda *_: True)
    sys.set_lazy_imports_filter(lambda by, *more: str(by).partition(".")[0] != __name__ and _is_lazy(by, *more))

_seed_watch.start()  # For `resume=`. A script may seed `random` long before it first uses the Executor.

# This replaces `typing.TYPE_CHECKING`, because importing `typing` takes longer than importing this package.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from tasksprint.api.cluster import Cluster
    from tasksprint.api.errors import InvalidJob, JobCancelled, JobFailed, JobNotFound
    from tasksprint.api.job import Job
    from tasksprint.api.records import ClientInfo, JobSummary, LogOutput, MemberInfo
    from tasksprint.basics.user_warnings import MirrorWarning
    from tasksprint.executor.actors.handles import Actor, ActorPool, Stream
    from tasksprint.executor.executor import Executor
    from tasksprint.executor.futures import Call
    from tasksprint.executor.mapreduce import MapReduceFailed
    from tasksprint.executor.outcomes import ActorFailed, CallFailed, CallKilled, CallTimeout, RecordFailed
    from tasksprint.executor.pool.pool import Pool
    from tasksprint.executor.replacing.replacement import replace_pools
    from tasksprint.executor.resume.report import ResumeReport
    from tasksprint.executor.resume.runs import resume_report
    from tasksprint.native.pieces import count_words
    from tasksprint.sdk import File, Node, Scheduler, Task, TaskFailed, task
    from tasksprint.submitter.errors import ClusterError, ClusterUnavailable
    from tasksprint.worker.actors.actors import read_only
    from tasksprint.worker.running import checkpoint, report, restored

__all__ = [
    "Actor", "ActorFailed", "ActorPool", "Call", "CallFailed", "CallKilled", "CallTimeout", "ClientInfo", "Cluster",
    "ClusterError", "ClusterUnavailable", "Executor", "File", "InvalidJob", "Job", "JobCancelled", "JobFailed",
    "JobNotFound", "JobSummary", "LogOutput", "MapReduceFailed", "MemberInfo", "MirrorWarning", "Node", "Pool",
    "RecordFailed", "ResumeReport", "Scheduler", "Stream", "Task", "TaskFailed", "checkpoint", "count_words",
    "read_only", "replace_pools", "report", "restored", "resume_report", "task",
]  # fmt: skip
__version__ = "0.9.0"

_HOMES = {  # The module that defines each name. All other names are in the SDK.
    "Actor": "executor.actors.handles",
    "ActorFailed": "executor.outcomes",
    "ActorPool": "executor.actors.handles",
    "Call": "executor.futures",
    "CallFailed": "executor.outcomes",
    "CallKilled": "executor.outcomes",
    "CallTimeout": "executor.outcomes",
    "RecordFailed": "executor.outcomes",
    "ClientInfo": "api.records",
    "Cluster": "api.cluster",
    "ClusterError": "submitter.errors",
    "ClusterUnavailable": "submitter.errors",
    "Executor": "executor.executor",
    "InvalidJob": "api.errors",
    "Job": "api.job",
    "JobCancelled": "api.errors",
    "JobFailed": "api.errors",
    "JobNotFound": "api.errors",
    "JobSummary": "api.records",
    "LogOutput": "api.records",
    "MapReduceFailed": "executor.mapreduce",
    "MemberInfo": "api.records",
    "MirrorWarning": "basics.user_warnings",
    "Pool": "executor.pool.pool",
    "ResumeReport": "executor.resume.report",
    "Stream": "executor.actors.handles",
    "checkpoint": "worker.running",
    "count_words": "native.pieces",
    "read_only": "worker.actors.actors",
    "replace_pools": "executor.replacing.replacement",
    "report": "worker.running",
    "restored": "worker.running",
    "resume_report": "executor.resume.runs",
}


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'tasksprint' has no attribute {name!r}")
    from importlib import import_module

    return getattr(import_module(f"tasksprint.{_HOMES.get(name, 'sdk')}"), name)

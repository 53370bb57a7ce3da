"""`Job`, the handle of a submitted job."""

import json
import os
import tempfile
from collections.abc import Awaitable, Callable, Collection
from numbers import Real
from pathlib import Path
from typing import Any, Protocol

from msgspec.structs import replace

from tasksprint.api.errors import InvalidJob, JobFailed, JobNotFound
from tasksprint.api.jobs import control, results
from tasksprint.api.jobs.definition import app_of, encode_arguments
from tasksprint.api.jobs.input_report import with_input_warnings
from tasksprint.api.jobs.logs import read_logs
from tasksprint.api.jobs.lookup import add_output_states, job_status, list_jobs
from tasksprint.api.jobs.outages import through_outages
from tasksprint.api.jobs.why import explain
from tasksprint.api.records import JobSummary, LogOutput
from tasksprint.data.inputs.own_output import OwnOutput
from tasksprint.data.inputs.plan import output_name
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.sdk.plain import unsafe_number
from tasksprint.storage import StorageError
from tasksprint.storage.publish import check_target
from tasksprint.submitter import messages
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_watch import Outcome, wait_for_end
from tasksprint.wire.messages import JobUpdate


class BlockingCall(Protocol):
    """Runs a coroutine function with the cluster's connection, and returns its result."""

    def __call__[T](self, work: Callable[[ClusterConnection], Awaitable[T]], timeout: float | None = None) -> T: ...


class Job:
    """A handle of a running or ended job, as returned by `Cluster.submit` and `Cluster.job`.

    The job does not depend on the handle. On a long-running cluster it continues when this process exits. Every method
    raises `ClusterError` if the cluster cannot be reached or refuses the request.

    Attributes:
        id: The job's id, with which `Cluster.job` and the commands find it again.
    """

    def __init__(
        self, call: BlockingCall, job_id: str, unnamed_folders: Collection[str] = (), left_out: tuple[str, ...] = ()
    ) -> None:
        self._call_cluster, self._left_out = call, left_out
        # The job's paths and patterns, which cover the directories that it reads without naming them.
        self._inputs = unnamed_folders
        self.id = job_id

    def __repr__(self) -> str:
        return f"<Job {self.id}>"

    def _call[T](self, work: Callable[[ClusterConnection], Awaitable[T]], timeout: float | None = None) -> T:
        """Run `work(connection)`. If the cluster refuses because this job no longer exists, raise JobNotFound."""
        if timeout is not None and not isinstance(timeout, Real):
            raise TypeError(f"timeout must be a number of seconds or None, not {timeout!r}")
        try:
            return self._call_cluster(work, timeout)
        except ClusterError as error:
            if type(error) is ClusterError and all(job["job"] != self.id for job in self._call_cluster(list_jobs)):
                raise JobNotFound(str(error)) from None
            raise

    def result(self, timeout: float | None = None, *, keep_waiting: bool = False) -> Any:
        """Wait for the job to end, and return the value that its scheduler passed to `finish`.

        Output files are not downloaded; `fetch` does that.

        Parameters:
            timeout: The longest time to wait, in seconds. The job continues after a timeout or Ctrl-C.
            keep_waiting: Keep waiting while no coordinator answers, instead of raising `ClusterUnavailable`.

        Raises:
            JobFailed: The job failed.
            JobCancelled: The job was cancelled.
            TimeoutError: The job has not ended within `timeout`.
        """

        async def ended(connection: ClusterConnection) -> JobUpdate:
            update = await wait_for_end(connection, self.id)
            if update.state == "failed":
                return replace(update, error=await with_input_warnings(connection, self.id, update.error))
            return update

        return self._result_of(self._wait(ended, timeout, keep_waiting))

    def _result_of(self, ended: Outcome | JobUpdate) -> Any:
        """Return the job's result. The advice of a failed MapReduce job names keyword arguments instead of flags."""
        try:
            with results.naming_left_out(self._left_out):
                return results.result_of(ended)
        except JobFailed as error:
            if " --" in str(error) and self._is_mapreduce():
                from tasksprint.apps.mapreduce.python_advice import in_python

                error.args = (in_python(str(error)),)
            raise

    def _is_mapreduce(self) -> bool:
        app = app_of(self._call(lambda connection: job_status(connection, self.id)).get("scheduler", []))
        return app is not None and app.name == "mapreduce"

    def _wait[T](
        self, work: Callable[[ClusterConnection], Awaitable[T]], timeout: float | None, keep_waiting: bool
    ) -> T:
        return self._call((lambda connection: through_outages(connection, work)) if keep_waiting else work, timeout)

    def status(self) -> JobSummary:
        """Return the current state and task counts of the job, without waiting for it."""

        async def summary(connection: ClusterConnection) -> JobSummary:
            row = await job_status(connection, self.id)
            await add_output_states(connection, [row])
            return JobSummary.from_row(row)

        return self._call(summary)

    def logs(self) -> LogOutput:
        """Return what the scheduler and the nodes have printed so far."""
        logs = self._call(lambda connection: read_logs(connection, self.id))
        clients = {client: text.decode("utf-8", "replace") for client, text in logs.clients.items()}
        return LogOutput(logs.scheduler.decode("utf-8", "replace"), clients, tuple(logs.departed))

    def why(self, task: int | None = None) -> str:
        """Return one sentence about what the job, or the task with this number, is waiting for."""
        if task is not None and task < 1:
            raise ValueError(f"tasks are numbered from 1, so there is no task {task}")
        return str(self._call(lambda connection: explain(connection, self.id, task))["why"])

    def fetch(
        self, folder: str | os.PathLike[str] | None = None, timeout: float | None = None, *, keep_waiting: bool = False
    ) -> list[Path]:
        """Wait for the job to end, and download its output files. The files can be fetched more than once.

        Parameters:
            folder: The directory for the files. The default is `NAME-out`, where NAME is the job's name. The directory
                must be new or empty, or contain an earlier fetch, which is then replaced. A new one is not created if
                the job has no output files, unless it is a MapReduce job.
            timeout: The longest time to wait and download, in seconds.
            keep_waiting: Keep waiting while no coordinator answers, instead of raising `ClusterUnavailable`.

        Returns:
            The paths of the files, in the order in which the scheduler listed them.

        Raises:
            JobFailed: The job failed.
            JobCancelled: The job was cancelled.
            OSError: The directory cannot be written, contains other files, or lies inside the job's input.
            TimeoutError: The files have not arrived within `timeout`.
        """
        status = self._call(lambda connection: job_status(connection, self.id))
        target = results.default_output_folder(status["name"]) if folder is None else Path(folder)
        try:
            check_target(target)
            with tempfile.TemporaryDirectory(
                prefix="tasksprint-", dir=temporary_parent(), ignore_cleanup_errors=True
            ) as temporary:
                outcome = self._wait(
                    lambda connection: results.download(connection, self.id, Path(temporary)), timeout, keep_waiting
                )
                self._result_of(outcome)  # Raise an exception if the job failed or was cancelled.
                app = app_of(status.get("scheduler", []))
                part = next((each.file for each in outcome.update.outputs if each.file), output_name(0))
                if OwnOutput(str(target)).refusal(self._inputs, part):
                    raise OSError(
                        f"{target} lies inside the job's input, so a later job would read it: fetch into a directory "
                        "outside the inputs, or name this one as an input too"
                    )
                is_folder = results.has_output_folder(outcome, app, target)
                return results.save_outputs(outcome, app, target) if is_folder else []
        except StorageError as error:
            raise OSError(str(error)) from None

    def send(self, value: Any) -> None:
        """Send a value to the scheduler of a running job, whose `message` method receives it exactly once.

        Raises:
            TypeError: The value cannot be encoded as JSON.
            ValueError: The encoded value is larger than a job's arguments may be.
            ClusterError: The job has ended.
        """
        data = encode_arguments(as_json_value(value))
        self._call(lambda connection: messages.send(connection, self.id, data))

    def cancel(self) -> None:
        """Stop the job's tasks and drop its results. A job that has already ended is not changed."""
        self._call(lambda connection: control.cancel_job(connection, self.id))

    def remove(self) -> None:
        """Delete the output files, the result, the logs, the input copies and the uploads of an ended job.

        Input copies and uploads stay if another job of the same user has used them too.

        Raises:
            ClusterError: The job is still running.
        """
        self._call(lambda connection: control.remove_job(connection, self.id))


def as_json_value(value: Any) -> Any:
    """Return the value as a job would receive it: tuples become lists, and `Path` objects become absolute paths."""

    def encode_path(item: Any) -> str:
        if not isinstance(item, os.PathLike):
            raise TypeError(f"a job receives JSON, and a value of type {type(item).__name__} cannot be encoded as JSON")
        return os.fsdecode(os.path.abspath(item))

    try:
        text = json.dumps(value, default=encode_path, allow_nan=False)
    except ValueError as error:  # NaN, an infinity or a circular reference.
        raise InvalidJob(f"a job receives JSON, which cannot represent this value: {error}") from None
    if problem := unsafe_number(text.encode()):
        raise InvalidJob(problem)
    return json.loads(text)

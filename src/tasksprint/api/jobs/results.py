"""Wait for a job, download its output files, and save them in the user's directory."""

import json
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tasksprint.api.errors import JobCancelled, JobFailed
from tasksprint.api.jobs.definition import FILE_APPS, app_module
from tasksprint.api.jobs.input_report import with_input_warnings
from tasksprint.apps import App
from tasksprint.basics.credential_places import REPOSITORIES
from tasksprint.basics.names import MARKER, plain
from tasksprint.storage.publish import publish
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import Outcome, Watcher, follow
from tasksprint.transfer.fetch import Fetcher
from tasksprint.wire.messages import JobUpdate

LEFT_OUT = (
    "The job did not get {}, because credentials are sent only if they are named. If it needs such a file, name it in "
    "`files` of tasksprint.toml, or in a command."
)
LEFT_OUT_SHOWN = 5


async def download(
    connection: ClusterConnection,
    job_id: str,
    folder: Path,
    watcher: Watcher | None = None,
    *,
    link_files: bool = False,
    explain_early: bool = False,
) -> Outcome:
    """Wait for the job to end, and download its output files into `folder` under temporary names.

    Parameters:
        watcher: Receives the job's progress.
        link_files: Link to the files of a client on this machine instead of copying them. This is safe only if that
            client's data is deleted afterwards.
        explain_early: Tell the watcher at once about tasks that cannot run, instead of waiting until the job has
            stalled.
    """
    with closing(Fetcher(connection.identity, shares_files=link_files)) as fetcher:
        outcome = await follow(connection, job_id, folder, fetcher, watcher, explain_early=explain_early)
    if outcome.state == "failed":
        return replace(outcome, error=await with_input_warnings(connection, job_id, outcome.error))
    return outcome


def result_of(ended: Outcome | JobUpdate) -> Any:
    """Return the value that the job's scheduler passed to `finish`. Raises JobCancelled or JobFailed."""
    if ended.state == "cancelled":
        raise JobCancelled("the job was cancelled")
    if ended.state != "done":
        raise JobFailed(f"the job {ended.state}: {plain(ended.error)}" if ended.error else f"the job {ended.state}")
    return json.loads(ended.values) if ended.values else None


@contextmanager
def naming_left_out(credentials: Sequence[str]) -> Iterator[None]:
    """Add to a job's failure which credentials were not sent.

    If its error mentions none, all but repositories are named, because a library may have taken defaults instead.
    """
    try:
        yield
    except JobFailed as error:
        words = set(re.split(r"[^\w.-]+", str(error)))
        names = [each for each in credentials if os.path.basename(each) in words]
        if names := names or [each for each in credentials if os.path.basename(each) not in REPOSITORIES]:
            error.args = (f"{error}\n{LEFT_OUT.format(', '.join(map(repr, names[:LEFT_OUT_SHOWN])))}",)
        raise


def default_output_folder(job_name: str) -> Path:
    return Path(f"{job_name}-out")


def has_output_folder(outcome: Outcome, app: App | None, target: Path) -> bool:
    """Return whether the job's result is a directory. Even without files, it replaces that of an earlier job."""
    if published_to(outcome, app):
        return False
    return bool(outcome.files) or (app is not None and app.name == "mapreduce") or (target / MARKER).exists()


def published_to(outcome: Outcome, app: App | None) -> dict[str, Any]:
    """Return the `url` to which the job's nodes have written its files and their `count`, or else an empty dict."""
    result = result_of(outcome) if app is not None and app.name in FILE_APPS else None
    return dict(result.get("published", {})) if isinstance(result, dict) else {}


def save_outputs(outcome: Outcome, app: App | None, target: Path) -> list[Path]:
    """Atomically create or replace the directory `target` with the downloaded files.

    Return the paths of the files, in the order in which the scheduler listed them.

    Raises:
        StorageError: The directory cannot be written, or it contains files that TaskSprint did not put there.
    """
    files = {
        output.file or _default_name(app, index, key): path
        for index, ((key, path), output) in enumerate(zip(outcome.files, outcome.update.outputs, strict=True))
    }
    publish(target, files)
    return [target / name for name in files]


def _default_name(app: App | None, index: int, key: str) -> str:
    """Return the file name of an output that the scheduler has not named."""
    if app is None:
        name = "".join(character if character.isalnum() or character in "._-" else "_" for character in key)
        return f"{index:03d}-{name}"
    return key if app.name == "mapreduce" else str(app_module(app).output_name(index))

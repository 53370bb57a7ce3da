"""Implements `Executor.mapreduce`: writes the user's functions to a file, and runs it as a separate MapReduce job.

By default, the output has one part for each 64 MiB of input, up to 64.
"""

import asyncio
import contextlib
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from tasksprint.api.jobs.control import cancel_job
from tasksprint.api.jobs.input_report import uses_store
from tasksprint.api.jobs.mapreduce import mapreduce_job_for_python
from tasksprint.api.jobs.outages import through_outages
from tasksprint.api.jobs.results import download, result_of, save_outputs
from tasksprint.api.jobs.store_output import published_urls
from tasksprint.api.jobs.submission import submitted
from tasksprint.apps.mapreduce.functions import MAPS
from tasksprint.apps.mapreduce.python_advice import in_python
from tasksprint.apps.mapreduce.writing import OUTPUT_FORMATS
from tasksprint.basics.user_warnings import warn_user
from tasksprint.data.inputs.options import check_choice
from tasksprint.data.inputs.stores import saved_variables
from tasksprint.executor.pickling.pickles import Pickled
from tasksprint.executor.runtime.backends import OpenBackend
from tasksprint.native.extensions import unpacker
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.storage.publish import check_target
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_watch import Outcome
from tasksprint.submitter.new_jobs import new_job_id

ForJob = Callable[[object, str], tuple[str, Pickled]]  # See `StateSender.for_job`.
FILE = "job.py"
TEXT = """
{modules}
vars().update(pickle.loads({functions!r}, buffers={buffers!r}))
"""


class MapReduceFailed(Exception):
    """A MapReduce job has failed. The message says where and why."""


class InputWarning(UserWarning):
    """A job's input or output may not be what the user expects. The message says what to do."""


class MapReduceJob:
    """One MapReduce job of an Executor."""

    def __init__(
        self,
        paths: Sequence[str],
        functions: Mapping[str, Any],
        output: Path | str | None,
        for_job: ForJob,
        /,
        **options: Any,
    ) -> None:
        """Build the job. `output` is a string if it is a URL.

        Raises:
            ValueError: An input does not exist, an option is wrong, or the functions do not form a job.
            PicklingError: A function cannot be pickled.
        """
        self._output = output
        self.environment: Mapping[str, str] = {}  # Further variables for the job's programs.
        maps = [name for name in (*MAPS, "map_table") if functions.get(name) is not None]
        if "map_table" in maps[1:]:
            raise ValueError(f"the job has both {maps[0]} and map_table: leave one out")
        if "columns" in functions and maps != ["map_table"]:
            raise TypeError(
                "the option 'columns' needs map_table, or a collection's map_tables, aggregate or join(on=...) "
                "right after read. Other methods get a CSV file's cells as text"
            )
        if isinstance(output, str):
            options["output"] = output
        elif output is not None:
            check_target(output)
            options["destination"] = str(output)
        else:
            check_choice("output format", options.get("output_format"), OUTPUT_FORMATS)
            options |= {"output_format": "msgpack", "compression": "", "output_header": True, "escape_formulas": False}
        # Accept `separator` as another name for `delimiter`, as the command line does.
        if "separator" in functions and "key_column" not in functions:
            options.setdefault("delimiter", functions["separator"])
        with tempfile.TemporaryDirectory(prefix="tasksprint-", dir=temporary_parent()) as folder:
            file = Path(folder) / FILE
            file.write_text(job_text({name: each for name, each in functions.items() if each is not None}, for_job))
            self._job = mapreduce_job_for_python(str(file), paths, **options).with_spec(name="mapreduce")

    async def run(self, opened: OpenBackend) -> list[Any]:
        """Run the job, and return the paths of its output files, or its pairs if there is no output directory."""
        try:
            with tempfile.TemporaryDirectory(prefix="mapreduce-", dir=opened.folder) as folder:
                outcome = await self._submit_and_download(opened, Path(folder))
                if outcome.state != "done":
                    raise MapReduceFailed(in_python(outcome.error) or f"the job was {outcome.state}")
                for message in result_of(outcome).get("warnings", ()):
                    warn_user(in_python(message), InputWarning)
                if isinstance(self._output, str):
                    return published_urls(result_of(outcome))
                return (
                    _read_pairs(outcome) if self._output is None else save_outputs(outcome, self._job.app, self._output)
                )
        except ClusterError as error:
            raise MapReduceFailed(str(error)) from None

    async def _submit_and_download(self, opened: OpenBackend, folder: Path) -> Outcome:
        job_id, job = new_job_id(), self._job
        if self.environment:
            job = job.with_environment(list(map("=".join, self.environment.items())))
        if opened.is_local and uses_store(job):  # The credentials may have changed since the cluster was started.
            job = job.with_environment([saved_variables(folder)])
        try:
            async with submitted(opened.connection, job, job_id=job_id, send_files=not opened.is_local):
                return await through_outages(opened.connection, lambda waiting: download(waiting, job_id, folder))
        except asyncio.CancelledError:  # The caller has stopped waiting, possibly before the job was submitted.
            with contextlib.suppress(ClusterError):
                await cancel_job(opened.connection, job_id)
            raise


def _read_pairs(outcome: Outcome) -> list[Any]:
    pairs: list[Any] = []
    for _, path in outcome.files:
        with path.open("rb") as file:
            pairs += map(tuple, unpacker(file))
    return pairs


def job_text(functions: dict[str, Any], for_job: ForJob) -> str:
    """Return the source of a job file that defines these functions. The nodes import it, and so does the caller."""
    modules, made = for_job(functions, "a function of the job")
    return TEXT.format(modules=modules, functions=made.data, buffers=[bytes(each) for each in made.buffers])

"""Legacy: the jobs that earlier releases made of the same command line, so that `run --data-dir` resumes them."""

import json
from collections.abc import Iterator
from typing import Any

from tasksprint.api.jobs.definition import FILE_APPS, JobDefinition
from tasksprint.api.jobs.job_files import JobFiles
from tasksprint.api.jobs.store_output import with_target
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.storage.programs import pack_files, read_packed
from tasksprint.submitter.arguments import arguments_of


def earlier_jobs(job: JobDefinition) -> Iterator[JobDefinition]:
    """Yield the forms that a job may have had."""
    if added := {each.name for each in job.undecided}:  # Before release 0.9, a local job lacked these too.
        job = job.with_files(JobFiles(pack_files([it for it in read_packed(job.program) if it.name not in added])))
        yield job
    if job.app is None or job.app.name not in FILE_APPS:
        return
    arguments = arguments_of(job.spec, job.program)
    if not isinstance(arguments, dict) or "io" not in arguments:  # The user has given arguments of another form.
        return
    target = arguments.pop("target", None)
    for each in _earlier_arguments(arguments):
        earlier = job.with_arguments(each)
        yield with_target(earlier, target["url"]) if target else earlier


def _earlier_arguments(arguments: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield (of_0_8 := _of_0_8(arguments))
    yield (of_0_7 := _of_0_7(of_0_8))
    for skip_binary in (False, True):  # This was set if an input was a directory or a pattern.
        of_0_6 = _of_0_6(of_0_7, skip_binary)
        of_0_3 = of_0_6 | ({"job": _without(of_0_6["job"], "shapes")} if "job" in of_0_6 else {})
        yield from (of_0_6, of_0_3, _without(of_0_3, "io"))


def _of_0_8(arguments: dict[str, Any]) -> dict[str, Any]:
    if "job" not in arguments:
        return arguments
    reads = [each if each.get("schema") else _without(each, "total_row") for each in arguments["io"]["read"]]
    job = _without(arguments["job"], "groups_totals")
    job = job if any(each.get("total_row") == "check" for each in reads) else _without(job, "is_join")
    is_uniform = all(each == reads[0] for each in reads)
    return arguments | {"job": job, "io": arguments["io"] | {"read": reads[:1] if is_uniform else reads}}


def _of_0_7(arguments: dict[str, Any]) -> dict[str, Any]:
    def read(options: dict[str, Any]) -> dict[str, Any]:
        options = _without(options, "total_row") if options.get("total_row") == "check" else options
        return _with_schema_of(ReadOptions(**options), entries=9).as_json()

    if "job" not in arguments:
        return arguments
    io = _without(arguments["io"], "merges_inputs")
    io = io | {"read": list(map(read, io["read"])), "write": _without(io["write"], "is_default_text")}
    return arguments | {"job": _without(arguments["job"], "is_join"), "io": io}


def _with_schema_of(options: ReadOptions, entries: int) -> ReadOptions:
    if not options.schema:
        return options
    from tasksprint.data.inputs.tables.column_types import TableSchema

    return options._replace(schema=TableSchema.decoded(options.schema).encoded(entries))


def _of_0_6(arguments: dict[str, Any], skip_binary: bool) -> dict[str, Any]:
    def read(options: dict[str, Any]) -> dict[str, Any]:
        found = ReadOptions(**options)._replace(skip_binary=skip_binary, exact=False)
        return _with_schema_of(found, entries=5).as_json()

    io = arguments["io"]
    if "job" not in arguments:
        return arguments | {"io": io | {"read": read(io["read"])}}
    job = _without(arguments["job"], "exact")
    job["options"] = json.dumps(_without(json.loads(job["options"]), "csv_inputs"))
    write = io["write"] | {"escape_formulas": bool(io["write"]["escape_formulas"])}
    return arguments | {"job": job, "io": io | {"read": list(map(read, io["read"])), "write": write}}


def _without(values: dict[str, Any], name: str) -> dict[str, Any]:
    return {key: value for key, value in values.items() if key != name}

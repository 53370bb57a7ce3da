"""MapReduce on the command line: arguments from a job's file and paths.

This runs at the submitter, the only place where folders are listed and the user's file is looked at before the job
begins: what is wrong with either is said at once.
"""

from __future__ import annotations

import json
import os
import pkgutil
from collections.abc import Sequence
from glob import glob
from itertools import chain
from typing import Any

from tasksprint.apps.inputs.listing import InputError, encoded, grouped, listed
from tasksprint.apps.mapreduce import functions, jobs
from tasksprint.apps.mapreduce.functions import Stage

__all__ = ["InputError", "arguments", "find_job", "input_bytes", "summary"]

MIB = 1 << 20
SPLIT_MIN_BYTES = 1 * MIB
SPLIT_MAX_BYTES = 64 * MIB
SPLITS = 32  # map tasks, about, between those limits
PART_BYTES = 64 * MIB  # of input for each reduce task, about
PARTS_MAX = 64
MEMORY_MIB = 64  # of records that a task holds
LISTING_BYTES = 900 << 10  # the arguments of a job go through the log


def shipped() -> list[str]:
    """The names of the jobs that come with TaskSprint."""
    return sorted(module.name for module in pkgutil.iter_modules(jobs.__path__))


def find_job(name: str) -> str:
    """The user's file, or the module of a shipped job; InputError when it is neither."""
    if name.endswith(".py"):
        if not os.path.isfile(name):
            raise InputError(f"there is no file {name}")
        return name
    if name in shipped():
        return f"{jobs.__name__}.{name}"
    raise InputError(f"{name!r} is neither a Python file nor one of the jobs {', '.join(shipped())}")


def arguments(
    paths: Sequence[str],
    *,
    job: str = "",
    options: dict[str, Any] | None = None,
    mapper: str = "",
    reducer: str = "",
    input_format: str = "",
    output_format: str = "text",
    compression: str = "",
    split_bytes: int | None = None,
    parts: int | None = None,
    memory_mib: int = MEMORY_MIB,
    skip: int = 0,
) -> dict[str, Any]:
    """The job's arguments; `job`: what `find_job` found, or else `mapper` and `reducer` are commands.

    InputError and `functions.Unusable` say what is wrong.
    """
    if not paths:
        raise InputError("nothing to read: name a file, a folder or a pattern")
    _check_output(output_format, compression, by_programs=not job)
    text = json.dumps(options or {})
    if job:
        found = functions.load(job, json.loads(text))
        if found[0].join and not functions.takes(found[0].join, 1 + len(paths)):
            raise InputError(f"{job}: join_inputs does not take a key and {len(paths)} inputs: name one for each")
        if skip and found[0].blocks:
            raise InputError(f"{job}: no record can be skipped in map_blocks: use map or map_batch")
        stages = [_described(stage) for stage in found]
    else:
        stages = [{"reduce": bool(reducer), "joins": False, "sort_outputs": False}]
    inputs = [grouped(_listed(path)) for path in paths]
    total = _total(inputs)
    described = {
        "file": os.path.basename(job),
        "options": text,
        "mapper": mapper,
        "reducer": reducer,
        "format": input_format,
        "output": output_format,
        "compression": compression,
        "memory": memory_mib * MIB,
        "skip": skip,
    }
    default_split = min(SPLIT_MAX_BYTES, max(SPLIT_MIN_BYTES, -(-total // SPLITS)))
    args = {
        "job": described,
        "stages": stages,
        "inputs": inputs,
        "split_bytes": split_bytes or default_split,  # it depends on the input alone, and so does the answer's order
        "parts": parts or min(PARTS_MAX, max(1, -(-total // PART_BYTES))),
    }
    size = len(json.dumps(args, ensure_ascii=False).encode("utf-8", "surrogatepass"))
    if size > LISTING_BYTES:
        count = sum(len(entries) for listing in inputs for _, entries in listing)
        raise InputError(f"the list of {count:,} files takes {size >> 10:,} KiB: join small files into larger ones")
    return args


def _check_output(form: str, compression: str, *, by_programs: bool) -> None:
    if compression and form == "parquet":
        raise InputError("Parquet is compressed already: leave out --compress")
    if by_programs and form in ("msgpack", "parquet"):
        raise InputError(f"programs write lines, not {form}: leave out --output-format")


def _described(stage: Stage) -> dict[str, bool]:
    return {"reduce": stage.reduces, "joins": stage.join is not None, "sort_outputs": stage.sort_outputs}


def _listed(path: str) -> Any:
    """(folder, name, size, mtime) of each file that `path`, which may be a pattern, stands for."""
    if "://" in path:
        return _of_url(path)
    matching = [] if os.path.exists(path) else sorted(glob(path, recursive=True))
    return chain.from_iterable(map(listed, matching or [path]))


def _of_url(url: str) -> list[tuple[Any, Any, int, str]]:
    try:
        import fsspec
    except ModuleNotFoundError:
        raise InputError(f"{url} needs the package fsspec: pip install 'tasksprint[urls]'") from None
    try:
        system, path = fsspec.url_to_fs(url)
        names = system.glob(path) if "*" in path else system.find(path) if system.isdir(path) else [path]
        server = _server(url, path)
        found = [
            (server + name if server else system.unstrip_protocol(name), system.info(name)["size"])
            for name in sorted(names)
        ]
    except Exception as error:  # each kind of store has its own
        raise InputError(f"cannot read {url}: {error.__cause__ or error!r}") from None
    if not found:
        raise InputError(f"there is nothing at {url}")
    for name, size in found:
        if size is None:
            raise InputError(f"{name}: its server does not say how large it is: copy the file first")
    return [(encoded(os.path.dirname(name)), encoded(os.path.basename(name)), size, "") for name, size in found]


def _server(url: str, path: str) -> str:
    """`hdfs://name:8020` where fsspec's path of the URL leaves that out, and its URL of the path would, too."""
    url, path = url.rstrip("/"), path.rstrip("/")
    server = url.removesuffix(path) if path.startswith("/") else ""
    return server if "://" in server and not server.endswith("/") else ""


def _total(inputs: list[Any]) -> int:
    return sum(size for listing in inputs for _, entries in listing for _, size, _ in entries)


def input_bytes(args: dict[str, Any]) -> int:
    """How many bytes the job will read: what its progress is measured against."""
    return _total(args["inputs"])


def summary(values: dict[str, Any]) -> list[str]:
    """What the job made, for a person."""
    lines = [] if values["records"] is None else [_counted(values["records"], "record")]
    skipped = f"{_counted(values['skipped'], 'item')} skipped: the job's log has them"
    return [*lines, *([skipped] if values["skipped"] else [])]


def _counted(count: int, thing: str) -> str:
    return f"{count:,} {thing}{'' if count == 1 else 's'}"

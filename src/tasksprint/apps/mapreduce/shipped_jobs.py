"""Find the bundled MapReduce jobs, and choose the line-based or row-based variant for an input."""

from __future__ import annotations

import pkgutil
from collections.abc import Mapping
from typing import Any

from tasksprint.apps.mapreduce import jobs
from tasksprint.data.inputs.listing import InputError

FOR_ROWS = ("sort", "distinct", "grep", "join")  # These jobs have a row-based variant in `jobs.rows`.


def shipped() -> list[str]:
    """Return the names of the bundled jobs."""
    return sorted(module.name for module in pkgutil.iter_modules(jobs.__path__) if not module.ispkg)


def module_of(name: str) -> str:
    return f"{jobs.__name__}.{name}"


def name_of(job: str) -> str:
    """Return the name of the bundled job whose module is `job`, or "" if `job` is a user's file."""
    return job.removeprefix(f"{jobs.__name__}.") if job.startswith(jobs.__name__) else ""


def is_text_setting(job: str, name: str, as_json: object) -> bool:
    """Return whether the value in `--set name=VALUE` is passed to this job as text, instead of being parsed as JSON."""
    if (job, name) == ("join", "separator"):
        return not isinstance(as_json, str)  # A quoted JSON string is parsed, so that "\t" means a tab.
    return (job, name) == ("grep", "pattern")


def accepting(job: str, options: Mapping[str, Any]) -> str:
    """Return the variant of a job that accepts these options. Only the row-based join accepts some of them."""
    is_for_rows = isinstance(options.get("column"), str) or "match_empty" in options or "as_text" in options
    return module_of("rows.join") if name_of(job) == "join" and is_for_rows else job


def key_column(job: str, options: Mapping[str, Any]) -> int | None:
    """Return the number of the column that a job takes as its key.

    Return 0 if it takes all columns in their order, and None if it is not a bundled job that uses their order.
    """
    if name_of(job) == "rows.join":
        column = options.get("column", 1)
        return column if type(column) is int and column > 0 else None
    return 0 if name_of(job) in ("rows.sort", "rows.distinct") else None


def for_input(
    name: str, options: dict[str, Any], output_format: str, forms: set[str]
) -> tuple[str, dict[str, Any], str, dict[str, Any]]:
    """Choose the variant of the bundled job `name` for input files whose formats are `forms`.

    Return the variant's module, its options, the output format, and additional read options.
    """
    if not forms or "lines" in forms:  # If any file has plain lines, all files are read as lines.
        if forms and (for_rows := sorted(options.keys() & {"match_empty", "as_text"})):
            raise InputError(f"{for_rows[0]} is an option for rows, not for lines: see --input-format")
        if forms and accepting(module_of(name), options) != module_of(name):
            raise InputError("lines have no named columns: give --set column=NUMBER, or an --input-format with rows")
        return (
            accepting(module_of(name), options),
            options,
            output_format,
            {"format": "lines"} if len(forms) > 1 else {},
        )
    untyped = forms & {"csv", "tsv"}
    if name == "join" and untyped and untyped != forms:
        options = {**options, "as_text": True}
    if output_format == "text":
        output_format = "csv" if untyped == forms else "jsonl"
    return module_of(f"rows.{name}"), options, output_format, {"json_text": True}

"""The jobs that come with TaskSprint, and which form of one suits an input."""

from __future__ import annotations

import pkgutil
from collections.abc import Collection

from tasksprint.apps.mapreduce import jobs

FOR_ROWS = ("sort", "distinct", "grep", "join")  # these have a second form, in `jobs.rows`


def shipped() -> list[str]:
    """Return the names of the jobs."""
    return sorted(module.name for module in pkgutil.iter_modules(jobs.__path__) if not module.ispkg)


def module_of(name: str) -> str:
    return f"{jobs.__name__}.{name}"


def name_of(job: str) -> str:
    """Return the name of the shipped job in this module, or "" if it is a user's file."""
    return job.removeprefix(f"{jobs.__name__}.") if job.startswith(jobs.__name__) else ""


def is_text_setting(job: str, name: str, as_json: object) -> bool:
    """Return whether `--set name=...` gives this job the text that was typed, instead of its value as JSON."""
    if (job, name) == ("join", "separator"):
        return not isinstance(as_json, str)  # "\t" in quotes is a tab
    return (job, name) == ("grep", "pattern")


def row_format(forms: Collection[str]) -> str:
    """Return the output format for rows that were read in these formats, or "" if some files have only lines."""
    if not forms or "lines" in forms:
        return ""
    return "csv" if set(forms) <= {"csv", "tsv"} else "jsonl"

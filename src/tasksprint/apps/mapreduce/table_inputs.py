"""Decide which inputs of a job are read as Arrow tables, and give them their schemas. This runs at the submitter."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from tasksprint.apps.mapreduce.functions import Stage
from tasksprint.data.inputs import plan
from tasksprint.data.inputs.content import Warn
from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.parquet import arrow
from tasksprint.data.inputs.shape import shape_of
from tasksprint.sdk import TaskFailed


class TableRequest(NamedTuple):
    """The columns that one function asks for."""

    columns: Any
    groups: list[list[int]]  # The numbers of its inputs. All inputs of a group get the same schema.


def requests(stages: list[Stage], sides: Sequence[tuple[int, Mapping[str, Any]]], count: int) -> list[TableRequest]:
    """Return the requests of a job with `count` inputs. `sides` is as in `command.arguments`."""
    if stages and stages[0].tables:
        numbers = list(range(count))
        return [TableRequest(stages[0].columns, [[each] for each in numbers] if stages[0].join else [numbers])]
    groups = [list(numbers) for _, numbers in groupby(range(len(sides)), lambda number: sides[number][0])]
    return [TableRequest(own["columns"], [group]) for group in groups if "columns" in (own := sides[group[0]][1])]


def with_schemas(
    wanted: list[TableRequest], inputs: list[Any], reads: list[ReadOptions], job: Mapping[str, Any], warn: Warn
) -> list[ReadOptions]:
    """Return the read options of all inputs, with a schema for the requested ones. Raises `InputError`."""
    try:
        arrow()
    except TaskFailed as error:
        raise InputError(str(error)) from None
    from tasksprint.data.inputs.tables.settling import InputFile, settled

    def files(number: int) -> list[InputFile]:
        read = reads[number]._replace(shape=shape_of(job, number))
        return [
            (plan.Range(path, 0, size, size, time), read) for path, size, time in plan.files(inputs[number]) if size
        ]

    schemas: dict[int, str] = {}
    for columns, groups in wanted:
        found = settled(
            [[file for number in group for file in files(number)] for group in groups], columns, job["memory"], warn
        )
        for group, schema in zip(groups, found, strict=True):
            schemas |= dict.fromkeys(group, schema.encoded())
    return [read._replace(schema=schemas.get(number, "")) for number, read in enumerate(reads)]

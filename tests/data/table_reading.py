"""Read files as Arrow tables, as a job's map tasks do, but without a cluster."""

import pytest

from tasksprint.apps.mapreduce import command
from tasksprint.apps.mapreduce.naming import cannot_be_cut
from tasksprint.data.inputs import plan
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.shape import shape_of
from tasksprint.sdk import TaskFailed

pyarrow = pytest.importorskip("pyarrow")
reading = pytest.importorskip("tasksprint.data.inputs.tables.reading")

JOB = command.find_job("count")


def tables_of(path, columns=None, split=1 << 30, **options):
    """Return the tables that the map tasks get, the messages about bad records, and the warnings."""
    args = command.arguments([str(path)], job=JOB, sides=[(0, {"columns": columns})], **options)
    found = ReadOptions(**args["io"]["read"][0])._replace(shape=shape_of(args["job"], 0))
    tables, bad, warnings, progress = [], [], [], 0
    for listed in plan.ranges(args["inputs"][0], split, lambda name: cannot_be_cut(name, found.format, True)):
        for block in reading.table_blocks(listed, found, 1 << 26, warnings.append):
            tables, bad, progress = tables + block.items, [*bad, *block.bad], progress + block.read
    assert progress == command.input_bytes(args)
    assert len({table.schema for table in tables}) <= 1
    return tables, bad, warnings


def doubts_about(path, columns=None):
    """Return the message about each column that keeps its text until its type is declared."""
    args = command.arguments([str(path)], job=JOB, sides=[(0, {"columns": columns})])
    assert not args["io"]["warnings"]
    return reading.TableSchema.decoded(args["io"]["read"][0]["schema"]).doubts


def table_of(path, columns=None, **options):
    tables, bad, _ = tables_of(path, columns, **options)
    if bad:
        raise TaskFailed(bad[0])
    return pyarrow.concat_tables(tables)

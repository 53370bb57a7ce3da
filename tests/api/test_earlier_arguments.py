"""`run --data-dir` recognises the job that an earlier release made of the same command line."""

import json

import pytest
from tests.data.reading import saved

from tasksprint.api.jobs.earlier_arguments import earlier_jobs
from tasksprint.api.jobs.mapreduce import mapreduce_job


def test_a_join_of_directories_has_its_earlier_arguments(tmp_path):
    folder = str(saved(tmp_path / "in/a.csv", "k,a\n1,x\n").parent)
    forms = [json.loads(each.spec.args) for each in earlier_jobs(mapreduce_job("join", [folder, folder]))]
    io = {
        "read": [{"skip_binary": True, "json_text": True}],
        "write": {"header": True, "escape_formulas": False},
        "warnings": [],
        "all_reports": True,
    }
    job = next(each["job"] for each in forms if each.get("io") == io)
    assert job["options"] == "{}" and "exact" not in job


def test_release_0_7_gave_each_named_file_its_own_tasks(tmp_path):
    job = mapreduce_job("count", [str(saved(tmp_path / name, "a\n")) for name in "ab"])
    assert json.loads(job.spec.args)["io"]["merges_inputs"]
    assert "merges_inputs" not in json.loads(list(earlier_jobs(job))[1].spec.args)["io"]


def test_an_aggregate_of_tables_has_the_arguments_of_release_0_7(tmp_path):
    column_types = pytest.importorskip("tasksprint.data.inputs.tables.column_types")
    source = saved(tmp_path / "job.py", "def map_table(table): pass\ndef reduce(key, values): pass\n")
    job = mapreduce_job(str(source), [str(saved(tmp_path / "a.csv", "k,a\nx,1.5\n"))])
    io = json.loads(list(earlier_jobs(job))[1].spec.args)["io"]
    fields = column_types.pyarrow.schema({"k": "string", "a": "float64"})
    schema = column_types.TableSchema(fields, [], False, may_be_versions=["a"]).encoded(entries=9)
    assert io["read"] == [{"exact": True, "schema": schema}]
    assert io["write"] == {"header": True, "escape_formulas": False}


def test_release_0_8_looked_for_no_total_among_the_rows_of_a_jobs_own_map(tmp_path):
    source = saved(tmp_path / "job.py", "def map(row): pass\ndef reduce(key, values): pass\n")
    job = mapreduce_job(str(source), [str(saved(tmp_path / "a.csv", "k,a\nx,1.5\n"))])
    now, before = (json.loads(each.spec.args) for each in (job, next(earlier_jobs(job))))
    assert (now["io"]["read"], now["job"]["groups_totals"]) == ([{"exact": True, "total_row": "check"}], True)
    assert before["io"]["read"] == [{"exact": True}] and "groups_totals" not in before["job"]

"""A job does not read its own output, unless an input names it, and warns before it replaces what it has left out."""

import os
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.data.reading import saved

from tasksprint import Cluster, Executor
from tasksprint.api.jobs.input_report import input_totals
from tasksprint.cli.apps import mapreduce, wordcount
from tasksprint.cli.jobs import run
from tasksprint.data.inputs import plan
from tasksprint.data.inputs.selection import Selection
from tasksprint.executor.mapreduce import InputWarning, MapReduceJob
from tasksprint.mirror.sender import MirrorSender
from tasksprint.storage.publish import publish


@pytest.fixture(autouse=True)
def data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    saved(tmp_path / "data/cleaner/a.txt", "a\n")
    return tmp_path / "data"


def names(path, output, include_hidden=False, *, warns=True):
    selection = Selection(include_hidden, output)
    found = [os.path.basename(name) for name, _, _ in plan.files(selection.listing(path))]
    assert not selection.warnings() and selection.left_out_output() == ((path, output) if warns else None)
    return found


@pytest.mark.parametrize("output", ["data/clean", "./data/clean/", "link/clean", "file://{}/clean"])
@pytest.mark.parametrize("path", ["data", ".//data/", "link", "data/*", "data/**/*.txt", "file://{}", "file://{}/*"])
def test_the_output_is_left_out_however_it_and_the_input_are_spelled(data, path, output):
    if "://" in path:
        pytest.importorskip("fsspec")
    os.symlink("data", "link")
    for name in ("clean", ".clean.old", ".clean.new"):
        saved(data / name / "part-00000.txt", "a\n")
    for include_hidden in (False, True):
        assert names(path.format(data), output.format(data), include_hidden) == ["a.txt"]


@pytest.mark.parametrize("path", ["data/clean", "data/clean/", "data/clean/part-*", "data/clean/part-00000.txt"])
def test_an_input_may_name_the_output(data, path):
    publish(data / "clean", {"part-00000.txt": b"a\n"})
    assert names(path, "data/clean", warns=False) == ["part-00000.txt"]


@pytest.mark.parametrize("path", ["only", "only/*/*.txt", "file://{}/only"])
def test_an_input_that_has_nothing_but_the_output_is_read(tmp_path, path):
    saved(tmp_path / "only/clean/part-00000.txt", "a\n")
    assert names(path.format(tmp_path), "only/clean", warns=False) == ["part-00000.txt"]


def test_an_output_in_a_store_is_left_out_even_if_it_is_unfinished():
    store = pytest.importorskip("fsspec").filesystem("memory")
    own = ("clean/part-00000.txt", "clean/_temporary/tasksprint-unfinished")
    store.pipe({f"/own/{name}": b"a" for name in ("cleaner/a.txt", *own)})
    try:
        for path in ("memory://own", "memory:///own/*", "memory://own/**/*.txt"):
            assert names(path, "memory://own/clean/") == ["a.txt"]
    finally:
        store.rm("/own", recursive=True)


@pytest.mark.parametrize(
    ("command", "words", "output"),
    [
        (mapreduce.run, "sort . --output clean", "clean"),
        (mapreduce.run, "sort .", "sort-out"),
        (mapreduce.run, "--mapper cat .", "mapreduce-out"),
        (mapreduce.submit, "sort . --name mine", "mine-out"),
        (mapreduce.submit, "sort . --output clean", "clean"),
        (wordcount.run, ".", "wordcount-out"),
        (wordcount.run, ". --output clean", "clean"),
        (wordcount.submit, ". --name mine", "mine-out"),
    ],
)
def test_each_command_leaves_out_its_output_and_its_default_output(tmp_path, monkeypatch, command, words, output):
    publish(tmp_path / output, {"part-00000.txt": b"a\n"})
    jobs = []
    for module in (mapreduce, wordcount.general_run):
        monkeypatch.setattr(module, "run_and_show", lambda job, *_, **options: jobs.append(job))
    for module in (mapreduce, wordcount.general_submit):
        monkeypatch.setattr(module, "submit_and_show", lambda cluster, job, *_: jobs.append(job))
    unused = " --coordinators 127.0.0.1:1 --cluster c --secret-file data/cleaner/a.txt" * ("submit" in command.name)
    CliRunner().invoke(command, (words + unused).split(), catch_exceptions=False)
    assert [input_totals(job).partition(",")[0] for job in jobs] == ["input: 1 file"]


def test_an_executors_job_leaves_out_its_output(data):
    publish(data / "clean", {"part-00000.txt": b"a\n"})
    with pytest.warns(InputWarning, match=r"will replace its earlier output.*as in \['data', 'data/clean'\]") as said:
        job = MapReduceJob(["data"], {"key_column": 1}, Path("data/clean"), MirrorSender.for_job)
    assert "--" not in str(said[0].message)
    assert input_totals(job._job).startswith("input: 1 file,")


@pytest.mark.integration
def test_a_fetch_warns_if_the_job_could_not_know_that_it_read_its_output(data):
    publish(data / "clean", {"part-00000.txt": b"a\n"})
    with Cluster.local(slots=1) as cluster:
        cluster.submit_mapreduce("sort", ["data/cleaner", "data/clean"]).fetch("data/clean")
        with pytest.warns(UserWarning, match="includes its earlier output in data/clean"):
            cluster.submit_mapreduce("sort", "data").fetch("data/clean")


@pytest.mark.parametrize("inputs", ["data data/clean", "data/clean/part-* data", "data/cleaner", "data/*r/*.txt"])
def test_either_remedy_ends_the_warning(data, inputs):
    publish(data / "clean", {"part-00000.txt": b"a\n"})
    selection = Selection(output="data/clean")
    assert all(map(selection.listing, inputs.split()))
    assert not selection.left_out_output() and not selection.warnings()


def test_an_output_that_is_missing_empty_or_hidden_causes_no_warning(data):
    publish(data / "empty", {})
    assert names("data", "data/clean", warns=False) == names("data", "data/empty", warns=False) == ["a.txt"]
    publish(data / "_clean", {"part-00000.txt": b"a\n"})
    assert names("data", "data/_clean", warns=False) == names("data", "data/_clean", include_hidden=True) == ["a.txt"]


@pytest.mark.parametrize("command", [mapreduce.run, mapreduce.submit, wordcount.run, wordcount.submit])
@pytest.mark.warns
def test_each_command_warns_before_its_job_starts(data, monkeypatch, command):
    def start(*_, **__):
        raise SystemExit(99)

    monkeypatch.setattr(run, "run_job", start)
    monkeypatch.setattr("tasksprint.cli.cluster_options.ClusterOptions.run", start)
    unused = " --coordinators 127.0.0.1:1 --cluster c --secret-file data/cleaner/a.txt" * ("submit" in command.name)
    words = ("distinct " * ("mapreduce" in command.name) + "data --output data/all" + unused).split()
    first = CliRunner().invoke(command, words)
    publish(data / "all", {"part-00000.txt": b"a\n"})
    second = CliRunner().invoke(command, words)
    assert (first.exit_code, first.output, second.exit_code) == (99, "", 99)
    assert second.output.startswith("warning: the job will replace") and "add data/all to the inputs" in second.output


@pytest.mark.integration
def test_python_callers_are_warned_and_the_advice_keeps_the_records(data):
    pytest.importorskip("fsspec")
    with Cluster.local(slots=1) as cluster, Executor(cluster) as ex:
        ex.read("data").write("data/all")
        saved(data / "cleaner/a.txt", "b\n")
        with pytest.raises(InputWarning, match="will replace"):  # Warnings are errors here.
            ex.read("data").write("data/all")
        with pytest.raises(UserWarning, match=r"will replace.*as in \['data', 'file:"):
            cluster.submit_mapreduce("sort", "data", output=f"file://{data}/all")
        (part,) = ex.read(["data", "data/all"]).sort().write("data/all")
    assert part.read_text() == "a\nb\n"

"""Output to a store, with failures at every request, in a simulated cluster and with fsspec's store in memory."""

import itertools
import json

import pytest
from tests.apps.mapreduce_jobs import failure
from tests.apps.reading import read, saved

from tasksprint.apps.inputs.listing import InputError
from tasksprint.apps.mapreduce import command
from tasksprint.apps.store_output import steps
from tasksprint.sdk import TaskFailed

URL = "memory://result"
OLD = {f"part-0000{n}.csv": b"old" for n in range(3)}
NEW = {"part-00000.txt": b"new 0", "part-00001.txt": b"new 1"}
CHANGES = ("put_file", "pipe_file", "cp_file", "rm_file")


@pytest.fixture
def store(tmp_path):
    """Return the store, in which an earlier job has published the files OLD."""
    store = pytest.importorskip("fsspec").filesystem("memory")
    for step in steps_for(tmp_path, OLD, "earlier"):
        step()
    yield store
    store.rm("/result", recursive=True)


@pytest.fixture(autouse=True)
def with_target(monkeypatch):
    arguments = command.arguments
    target = {"target": {"url": URL, "job": "j"}}
    monkeypatch.setattr(command, "arguments", lambda *paths, **options: arguments(*paths, **options) | target)


def steps_for(folder, files, job):
    def step(name, *paths, **args):
        return lambda: steps.run(*paths, step=name, url=URL, job=job, **args)

    parts = {"count": len(files), "suffix": next(iter(files))[-4:]}
    uploads = [step("upload", saved(folder / name, files[name]), place=place) for place, name in enumerate(files)]
    return [step("check"), *uploads, step("publish", **parts), step("seal", **parts)]


def contents(store):
    return {name.removeprefix("/result/"): store.cat_file(name) for name in store.find("/result")}


def parts(store):
    return {name: data for name, data in contents(store).items() if not name.startswith("_")}


def break_requests(patch, store, fails):
    """Make the store raise an error after each change for which `fails(method)` is true."""

    def breaking(name, original):
        def changed(self, *args, **options):
            original(self, *args, **options)
            if fails(name):
                raise ConnectionResetError

        return changed

    for name in CHANGES:
        patch.setattr(type(store), name, breaking(name, getattr(type(store), name)))


@pytest.mark.parametrize("is_retried", [True, False], ids=["the step is repeated", "another job follows"])
def test_success_marks_only_complete_results_wherever_a_step_is_interrupted(store, tmp_path, monkeypatch, is_retried):
    for broken in itertools.count():
        requests, has_failed = itertools.count(), False
        with monkeypatch.context() as patch:
            break_requests(patch, store, lambda _: next(requests) == broken)  # noqa: B023
            for step in steps_for(tmp_path, NEW, "j"):
                try:
                    step()
                except TaskFailed:
                    has_failed = True
                    if "_SUCCESS" in contents(store):
                        assert parts(store) in (OLD, NEW)
                    elif parts(store) != NEW:
                        with pytest.raises(InputError, match="has not finished writing"):
                            read(URL)
                    if not is_retried:
                        break
                    step()
        if is_retried:
            assert parts(store) == NEW and contents(store).keys() == {"_SUCCESS", *NEW}
        if contents(store) == NEW:  # Just before `_SUCCESS` is written, nothing shows who has written the parts.
            store.rm("/result", recursive=True)
        for step in steps_for(tmp_path, OLD, "next"):
            step()
        assert parts(store) == OLD and contents(store).keys() == {"_SUCCESS", *OLD}
        if not has_failed:
            break
    assert broken > 10


@pytest.mark.parametrize(("text", "written"), [("b\na\n", {"part-00000.txt": b"b\na\n"}), ("", {})])
def test_a_job_replaces_the_earlier_result(run, store, tmp_path, text, written):
    values, outputs = run("def map(line):\n    yield line, None\n", saved(tmp_path / "x", text), seeds=3)
    assert not outputs and values["published"]["count"] == len(written) and parts(store) == written
    assert json.loads(contents(store)["_SUCCESS"])["files"] == {name: len(data) for name, data in written.items()}


@pytest.mark.parametrize(("method", "left"), [("", OLD), ("put_file", OLD), ("cp_file", {})])
def test_a_failed_job_leaves_none_of_its_files(run, store, tmp_path, monkeypatch, method, left):
    break_requests(monkeypatch, store, lambda name: name == method)
    job = "sort" if method else "def map(line):\n    yield line, 1 / int(line)\n"
    error = failure(run, job, saved(tmp_path / "x", "1\n0\n"), parts=2, split_bytes=2)
    assert (f"cannot write to {URL}" if method else "ZeroDivisionError") in error
    assert contents(store).keys() == {*left, *["_SUCCESS"] * bool(left)} and parts(store) == left


@pytest.mark.parametrize("name", ["notes.txt", "part-00007.csv", "_SUCCESS"])
def test_files_of_others_are_never_replaced(run, store, tmp_path, name):
    store.pipe_file(f"/result/{name}", b"")
    before = contents(store)
    assert "files that TaskSprint did not create" in failure(run, "sort", saved(tmp_path / "x", "a\n"))
    assert contents(store) == before

"""Output to a store, with failures at every request, in a simulated cluster and with fsspec's store in memory."""

import itertools
import json

import pytest
from tests.apps.mapreduce_jobs import failure
from tests.data.publication import RECORD, check_message, parts, publish, result
from tests.data.reading import read, saved

from tasksprint.apps.mapreduce import command
from tasksprint.data.inputs.listing import InputError
from tasksprint.data.store_output import steps

URL = "memory://result"
OLD = [b"old 0", b"old 1", b"old 2"]
NEW = [b"new 0", b"new 1"]
REQUESTS = ("put_file", "pipe_file", "cp_file", "rm_file", "cat_file", "ls")


class Killed(BaseException):
    pass


@pytest.fixture
def store():
    """Return the store, in which an earlier job has published OLD."""
    store = pytest.importorskip("fsspec").filesystem("memory")
    assert not publish(URL, "old", OLD)
    yield store
    store.rm("/result", recursive=True)


@pytest.fixture(autouse=True)
def with_target(monkeypatch):
    arguments = command.arguments
    target = {"target": {"url": URL, "job": "j"}}
    monkeypatch.setattr(command, "arguments", lambda *paths, **options: arguments(*paths, **options) | target)


def contents(store):
    return {name[8:]: file.getvalue() for name, file in store.store.items() if name.startswith("/result/")}


def restore(store, objects):
    store.rm("/result", recursive=True)
    store.pipe({f"/result/{name}": data for name, data in objects.items()})


def watch_requests(patch, store, watcher):
    """Call `watcher(method, path)` before and after each request. It may raise an error."""

    def watching(name, original):
        def request(self, *args, **options):
            watcher(name, args[name.startswith(("put", "cp"))])
            found = original(self, *args, **options)
            watcher(name, "")
            return found

        return request

    for name in REQUESTS:
        patch.setattr(type(store), name, watching(name, getattr(type(store), name)))


def refusing(method, part=""):
    def watcher(name, path):
        if name == method and part in path and "probe" not in path and path:
            raise PermissionError

    return watcher


def interrupted(store, error, *, lasts, tries=1):
    """Publish NEW again and again, with `error` before or after each request in turn. Yield each job's error."""
    before = contents(store)
    for broken in itertools.count():
        moments = itertools.count()

        def watcher(name, path):
            if (now := next(moments)) == broken or (lasts and now > broken):  # noqa: B023
                raise error

        with pytest.MonkeyPatch.context() as patch:
            watch_requests(patch, store, watcher)
            try:
                message = publish(URL, "new", NEW, tries=tries)
            except Killed:
                message = None
        if next(moments) <= broken:
            assert broken > 40
            return
        yield message
        restore(store, before)


@pytest.mark.parametrize("lasts", [False, True], ids=["one request fails", "the store stays down"])
def test_a_failure_at_any_request_leaves_a_whole_result_and_says_where(store, lasts):
    for error in interrupted(store, ConnectionResetError, lasts=lasts):
        assert result(contents(store)) in (OLD, NEW)
        check_message(error, contents(store), OLD, NEW)


def test_a_step_that_is_repeated_after_a_failure_at_any_request_publishes_the_result(store):
    for error in interrupted(store, ConnectionResetError, lasts=False, tries=2):
        assert not error and parts(contents(store)) == NEW and len(contents(store)) == len(NEW) + 1


@pytest.mark.integration
@pytest.mark.parametrize("job", ["new", "another"])
def test_after_a_kill_at_any_request_neither_readers_nor_later_jobs_see_or_leave_less_than_a_whole_result(store, job):
    later, states = [b"later 0", b"later 1"], []
    for _ in interrupted(store, Killed, lasts=True):
        states += [contents(store)] * (contents(store) not in states)
    for state in states:
        restore(store, state)
        whole = result(state)
        assert whole in (OLD, NEW)
        for name in (URL, f"{URL}/part-*"):
            try:
                found = read(name).items
            except InputError as error:
                found = read(str(error).split("'")[1]).items
            assert found == [data.decode() for data in whole]

        def watcher(name, path):
            assert result(contents(store)) in (OLD, NEW, later)

        with pytest.MonkeyPatch.context() as patch:
            watch_requests(patch, store, watcher)
            with pytest.MonkeyPatch.context() as inner:
                watch_requests(inner, store, refusing("put_file", f"{job}-1"))
                assert "PermissionError" in publish(URL, job, later)
            assert result(contents(store)) == whole
            assert not publish(URL, job, later)
        assert parts(contents(store)) == later and len(contents(store)) == len(later) + 1


@pytest.mark.slow
def test_a_whole_result_exists_after_every_request_for_more_than_a_thousand_parts(store):
    old, new = ([b"%s %d" % (name, n) for n in range(count)] for name, count in ((b"old", 1_020), (b"new", 1_010)))
    assert not publish(URL, "old", old)

    def watcher(name, path):
        assert path or result(contents(store)) in (old, new)

    with pytest.MonkeyPatch.context() as patch:
        watch_requests(patch, store, watcher)
        assert not publish(URL, "new", new) and parts(contents(store)) == new


def test_a_store_that_refuses_copies_fails_the_job_before_anything_is_replaced(store, monkeypatch):
    before = contents(store)
    monkeypatch.setattr(type(store), "cp_file", lambda *paths: open("/"))
    assert "has not replaced anything" in publish(URL, "new", NEW) and contents(store) == before


def test_what_release_0_4_left_when_it_was_killed_is_not_read_and_stays_until_it_is_replaced(store):
    left = {RECORD: b"", "_temporary/tasksprint-new-0": NEW[0], "_temporary/tasksprint-new-1": NEW[1]}
    restore(store, left)
    with pytest.raises(InputError, match="has not finished writing"):
        read(URL)
    steps.run(step="abandon", url=URL, job="new", count=2, suffix=".txt")
    assert contents(store) == left
    assert not publish(URL, "another", OLD, ".csv") and len(contents(store)) == len(OLD) + 1


@pytest.mark.slow
@pytest.mark.parametrize(("text", "written"), [("b\na\n", {"part-00000.txt": b"b\na\n"}), ("", {})])
def test_a_job_replaces_the_earlier_result(run, store, tmp_path, text, written):
    values, outputs = run("def map(line):\n    yield line, None\n", saved(tmp_path / "x", text), seeds=3)
    assert not outputs and values["published"]["count"] == len(written)
    assert parts(contents(store)) == list(written.values())
    assert json.loads(contents(store)["_SUCCESS"])["files"] == {name: len(data) for name, data in written.items()}


@pytest.mark.parametrize("method", ["", "put_file"])
def test_a_job_that_fails_before_the_replacement_leaves_none_of_its_files(run, store, tmp_path, monkeypatch, method):
    before = contents(store)
    watch_requests(monkeypatch, store, refusing(method))
    job = "sort" if method else "def map(line):\n    yield line, 1 / int(line)\n"
    error = failure(run, job, saved(tmp_path / "x", "1\n0\n"), parts=2, split_bytes=2)
    assert (f"cannot write to {URL}" if method else "ZeroDivisionError") in error
    assert contents(store) == before


def test_a_job_that_fails_to_rewrite_its_input_names_a_pattern_with_which_the_next_job_repairs_it(run, store):
    with pytest.MonkeyPatch.context() as patch:
        watch_requests(patch, store, refusing("cp_file", "part-00001"))
        error = failure(run, "def map(line):\n    yield line.upper(), None\n", URL, split_bytes=5)
    with pytest.MonkeyPatch.context() as patch:
        target = {"target": {"url": URL, "job": "next"}}
        patch.setattr(command, "arguments", lambda *a, old=command.arguments, **k: old(*a, **k, output=URL) | target)
        run("sort", error.splitlines()[-1].split("'")[1])
    assert read(URL).items == ["OLD 0", "OLD 1", "OLD 2"]


@pytest.mark.parametrize("name", ["notes.txt", "part-00007.csv", "_SUCCESS"])
def test_files_of_others_are_never_replaced(run, store, tmp_path, name):
    store.pipe_file(f"/result/{name}", b"")
    before = contents(store)
    assert "files that TaskSprint did not create" in failure(run, "sort", saved(tmp_path / "x", "a\n"))
    assert contents(store) == before

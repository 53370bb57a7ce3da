"""Rules 2 and 3: what a call's change does to the script's directory."""

import errno
import io
import os
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from tests.modes import modes, umask
from tests.trees.two_sides import Worker, in_child, listing, write

from tasksprint.trees import delivery
from tasksprint.trees.comparison import REWRITTEN
from tasksprint.trees.conflicts import Conflict
from tasksprint.trees.delivery import Refused
from tasksprint.trees.entries import FILE, LINK, Change, Edit, Entry
from tasksprint.trees.packs import DamagedPack, Pack, PackWriter


def append(path, text):
    with open(path, "a") as file:
        file.write(text)


def at_once(script, *calls):
    """Return the changes of calls that have all seen the same version."""
    worker, layers = Worker(script), script.layers()
    changes = [worker.run(each, layers)[1] for each in calls]
    os.chdir(script.here)
    return changes


APPENDS = [
    lambda text: append("log", text),
    lambda text: os.system(f"printf {text} >> log"),
    lambda text: subprocess.run(f"printf {text} >> log", shell=True, check=True),
]


@pytest.mark.parametrize("before", [None, "", "old"])
@pytest.mark.parametrize("add", APPENDS)
@in_child
def test_the_appends_of_all_calls_and_of_the_script_arrive(new_script, add, before):
    write(".", {} if before is None else {"log": before})
    changes = at_once(script := new_script(), lambda: add("a"), lambda: add("b"), lambda: add("b"))
    append("log", "s")
    for each in changes:
        script.apply(each)
    assert Path("log").read_text() == f"{before or ''}sabb"


def count():
    Path("a").write_text(str(int(Path("a").read_text()) + 1))


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (count, count, "has changed 'a', which call 1 has changed since"),
        (count, lambda: os.remove("a"), "has changed 'a'"),
        (lambda: os.remove("a"), count, "has changed 'a'"),
        (lambda: append("a", "0"), lambda: write(".", {"a": "7"}), "has changed 'a'"),
        (lambda: write(".", {"new": "1"}), lambda: write(".", {"new": "2"}), "has changed 'new'"),
        (lambda: write("d", {"new": "1"}), lambda: shutil.rmtree("d"), "has deleted 'd', but has not seen 'new'"),
    ],
)
@in_child
def test_a_conflict_applies_none_of_the_files(new_script, first, second, expected):
    write(".", {"a": "1", "d/b": "1", "log": "1"})
    changes = at_once(script := new_script(), first, lambda: (second(), append("log", "2"), write(".", {"other": ""})))
    script.apply(changes[0], "call 1")
    before = listing()
    with pytest.raises(Conflict, match=expected):
        script.apply(changes[1], "call 2")
    assert listing() == before


@pytest.mark.parametrize(
    "call", [lambda: os.makedirs("d/e"), lambda: write(".", {"new": "1", "a": "2"}), lambda: os.remove("a")]
)
@in_child
def test_equal_changes_that_depend_on_nothing_do_not_conflict(new_script, call):
    write(".", {"a": "1"})
    first, second = at_once(script := new_script(), call, call)
    script.apply(first)
    before = listing()
    script.apply(second)
    assert second and listing() == before


def insert(number):
    with closing(sqlite3.connect("db")) as database, database:
        database.execute("insert into t values (?)", [number])


@in_child
def test_the_error_for_a_shared_database_suggests_an_actor_or_a_server(new_script):
    with closing(sqlite3.connect("db")) as database:
        database.execute("create table t (n)")
    first, second = at_once(script := new_script(), lambda: insert(1), lambda: insert(2))
    script.apply(first)
    with pytest.raises(Conflict, match="use an actor or a database server"):
        script.apply(second)
    assert sqlite3.connect("db").execute("select n from t").fetchall() == [(1,)]


@in_child
def test_a_file_that_was_not_sent_is_not_overwritten(new_script):
    write(".", {".env": "secret"})
    (change,) = at_once(script := new_script(), lambda: write(".", {".env": "other"}))
    with pytest.raises(Conflict, match="which it has not seen"):
        script.apply(change)


@in_child
def test_outputs_discard_other_new_files_and_protect_existing_ones(new_script):
    write(".", {"input": "1"})
    calls = lambda: write(".", {"out/a": "1", "../beside/b": "2", "stray": "3"}), lambda: write(".", {"input": "2"})
    first, second = at_once(script := new_script(outputs=["out", "../beside"]), *calls)
    script.apply(first)
    with pytest.raises(Refused, match="'input' has been changed during the call, but is not in outputs="):
        script.apply(second)
    assert (sorted(listing()), Path("../beside/b").read_text()) == (["input", "out", "out/a"], "2")
    assert (Pack(first).changes[0].discarded, Path("input").read_text()) == (b"stray", "1")


@in_child
def test_a_file_that_a_worker_keeps_open_gets_each_line_once(new_script):
    script, logs = new_script(), []
    worker = Worker(script)
    worker.call(lambda: logs.append(open("log", "w", buffering=1)))
    for number in range(3):
        worker.call(lambda number=number: print(number, file=logs[0]))
    assert (script.here / "log").read_text() == "0\n1\n2\n"


def forged(*names, link=None):
    """Return the change of a worker that keeps to no rule."""
    writer = PackWriter(stream := io.BytesIO())
    edits = [Edit(os.fsencode(it), None, Entry(FILE, 0o644, 0, 1, (writer.add_blob([b"x"]),))) for it in names]
    links = [Edit(b"out/link", None, Entry(LINK, target=os.fsencode(link)))] if link else []
    writer.finish([Change(1, links + edits)])
    return stream.getvalue()


def all_files():
    return sorted(str(each) for each in Path("..").rglob("*") if each.is_file())


OUTSIDE = ["other", "outer/a", "out/../a", "../elsewhere/a", "{}/a", "out/folder/a", "out/file", "out/link/a", "out/\0"]


@pytest.mark.parametrize("name", OUTSIDE)
def test_a_worker_cannot_make_the_script_write_anywhere_else(new_script, tmp_path, name):
    os.mkdir("out")
    os.mkdir(elsewhere := tmp_path / "elsewhere")
    os.symlink(elsewhere, "out/folder")
    os.symlink(elsewhere / "a", "out/file")
    with pytest.raises(ValueError, match=r"malformed|is not below outputs=|through a link"):
        new_script(outputs=["out"]).apply(forged("out/good", name.format(elsewhere), link=elsewhere))
    assert all_files() == []


def test_a_link_that_a_call_has_made_does_not_get_its_target_sent(new_script):
    write("..", {"secret": "x"})
    (script := new_script()).tree()
    script.apply(forged(link="../../secret"))
    assert script.tree()["out/link"] == Entry(LINK, target=b"../../secret")


def test_a_link_that_the_user_has_named_is_followed(new_script):
    os.mkdir("../elsewhere")
    os.symlink("../elsewhere", "results")
    new_script(outputs=["results"]).apply(forged("results/new/a"))
    assert all_files() == ["../elsewhere/new/a"]


@pytest.mark.parametrize("damage", [lambda it: it[:-1], lambda it: it[1:], lambda it: b"y" + it[1:], lambda it: b"?"])
def test_a_damaged_pack_leaves_no_file(new_script, damage):
    with pytest.raises(DamagedPack):
        new_script().apply(damage(forged("a", "b")))
    assert all_files() == []


def test_a_full_disk_leaves_the_earlier_file(new_script, monkeypatch):
    def fill(step, *rest):
        original(step, *rest)
        if step.name == "b":
            raise OSError(errno.ENOSPC, "No space left on device")

    original = delivery._write
    monkeypatch.setattr(delivery, "_write", fill)
    write(".", {"a": "earlier"})
    with pytest.raises(OSError, match="No space left on device: 'b'"):
        new_script().apply(forged("a", "b"))
    assert (os.listdir(), Path("a").read_text()) == (["a"], "earlier")


@in_child
def test_the_replacement_of_a_private_file_is_private_from_the_start(new_script):
    Path("a").touch(0o600)
    with umask(0o022):
        (change,) = at_once(script := new_script(), lambda: write(".", {"a": "1"}))
        staged = script.delivery.stage(Pack(change))
    assert modes(*Path().iterdir()) == "600 600"
    script.delivery.commit(staged, "call 1")
    assert modes(*Path().iterdir()) == "600"


def test_the_next_run_removes_what_a_killed_script_has_staged(new_script):
    if not (child := os.fork()):
        new_script().delivery.stage(Pack(forged("a")))
        os._exit(0)
    os.waitpid(child, 0)
    assert len(os.listdir()) == 1
    new_script().apply(forged("a"))
    assert os.listdir() == ["a"]


@pytest.mark.parametrize("written", ["", "new"])
@in_child
def test_a_later_script_completes_an_append_once(new_script, written):
    write(".", {"log": "old"})
    (change,) = at_once(script := new_script(), lambda: append("log", "new"))
    append("log", written)
    script.delivery.commit(script.delivery.repeated(script.delivery.stage(Pack(change)), {"log": 3}), "call 1")
    assert (os.listdir(), Path("log").read_text()) == (["log"], "oldnew")


@in_child
def test_a_write_at_an_offset_beyond_the_end_is_no_append(new_script):
    def fill(offset):
        with open("table", "r+b") as file:
            file.seek(offset)
            file.write(b"xx")

    write(".", {"table": "HEAD"})
    first, second = at_once(script := new_script(), lambda: fill(4), lambda: fill(6))
    script.apply(first)
    with pytest.raises(FileExistsError, match="has changed 'table'"):
        script.apply(second)


@in_child
def test_a_program_appends_to_a_new_file_also_after_touching_it(new_script):
    def add():
        Path("log").touch()
        subprocess.run(["tee", "-a", "log"], input=os.urandom(1).hex().encode(), stdout=subprocess.DEVNULL, check=True)

    for each in at_once(script := new_script(), add, add, add):
        script.apply(each)
    assert len(Path("log").read_text()) == 6


def in_vain(create):
    def call():
        with pytest.raises(FileExistsError):
            create()

    return call


LEAVE_THE_FILE = {
    "a new link": lambda: os.symlink("words", "new"),
    "a link that is renamed": lambda: (os.symlink("words", "draft"), os.rename("draft", "new")),
    "a link that is replaced": lambda: subprocess.run(["ln", "-sfn", "./words", "old"], check=True),
    "a link that is removed": lambda: os.remove("old"),
    "a link in place of a file": lambda: (append("new", "a"), os.remove("new"), os.symlink("words", "new")),
    "a link that exists": in_vain(lambda: os.symlink("other", "old")),
    "a file that exists": in_vain(lambda: open("words", "x")),
    "a directory that cannot be made": in_vain(lambda: os.mkdir("words")),
}


@pytest.mark.parametrize("appended", ["", "+"])
@pytest.mark.parametrize("way", LEAVE_THE_FILE)
@in_child
def test_a_link_or_a_failed_creation_is_no_change_of_a_file(new_script, way, appended):
    write(".", {"words": "old"})
    os.symlink("words", "old")
    [change] = at_once(script := new_script(), lambda: (LEAVE_THE_FILE[way](), appended and append("words", appended)))
    write(".", {"words": "newer"})
    script.apply(change)
    assert Path("words").read_text() == f"newer{appended}"


@in_child
def test_an_append_through_a_link_counts_for_the_file_to_which_it_led_then(new_script):
    def call():
        for name in "ab":
            os.symlink(name, "current")
            append("current", "call")
            os.remove("current")

    [change] = at_once(script := new_script(), call)
    write(".", dict.fromkeys("ab", "script "))
    script.apply(change)
    assert [Path(name).read_text() for name in "ab"] == ["script call"] * 2


@in_child
def test_a_stored_change_that_lists_the_target_of_its_link_leaves_that_alone(new_script):
    """Release 0.8 has noted the target as rewritten."""
    write(".", {"words": "old"})
    worker = Worker(script := new_script())
    _, change = worker.run(
        lambda: (os.symlink("words", "new"), worker.copy.sentry.note(f"{os.getcwd()}/words", REWRITTEN))
    )
    assert {each.path for each in Pack(change).changes[0].edits} == {b"new", b"words"}
    write(script.here, {"words": "newer"})
    script.apply(change)
    assert (script.here / "new").read_text() == "newer"

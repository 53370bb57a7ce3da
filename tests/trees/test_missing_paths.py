"""A call that needs a path which its machine lacks raises, and never computes with something else."""

import glob
import os
import shutil
import subprocess
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child, write

from tasksprint.observer import channel
from tasksprint.trees import sharing
from tasksprint.trees.delivery import Refused
from tasksprint.trees.paths_in_values import absolute_paths_in


def swallowed():
    with suppress(Exception):
        Path("data.csv").read_text()


def output_of(*words):
    return subprocess.run(words, capture_output=True, check=False).stdout


USES = [
    lambda: Path("data.csv").read_text(),
    lambda: Path("in/a.csv").read_text(),
    lambda: glob.glob("*.csv"),
    lambda: list(Path("in").glob("*.csv")),
    lambda: list(os.walk(".")),
    lambda: shutil.copy("data.csv", "copy.csv"),
    lambda: output_of("wc", "-l", "data.csv"),
    lambda: output_of("ls", "in"),
    swallowed,
]


@pytest.mark.parametrize("use", USES)
@in_child
def test_using_a_home_directory_raises_and_names_the_reason(new_script, use):
    write(".", {"data.csv": "1\n2\n", "in/a.csv": "3\n"})
    os.environ["HOME"] = os.getcwd()
    with pytest.raises(RuntimeError, match=r"is the home directory.*files="):
        Worker(new_script()).call(use)


@in_child
def test_new_files_and_appends_still_reach_a_home_directory(new_script):
    def call():
        write(".", {"out/new": "1"})
        with open("log", "a") as file:
            file.write("new")
        return Path("out/new").read_text()

    write(".", {"log": "old"})
    os.environ["HOME"] = os.getcwd()
    assert Worker(script := new_script()).call(call) == "1"
    assert [(script.here / each).read_text() for each in ("out/new", "log")] == ["1", "oldnew"]


@pytest.mark.parametrize("use", [Path.touch, Path.mkdir])
@in_child
def test_a_new_file_does_not_stay_in_the_home_directory_of_the_machine(new_script, use):
    os.environ["HOME"] = os.getcwd()
    worker = Worker(new_script())
    assert worker.call(lambda: use(Path.home() / ".cache")) is None
    with pytest.raises(RuntimeError, match="write to relative paths"):
        worker.call(lambda: use(Path.home() / "result"))


@in_child
def test_an_argument_that_names_a_file_of_a_home_directory_is_found(new_script):
    write(".", {"data.csv": "1"})
    os.environ["HOME"] = os.getcwd()
    worker = Worker(new_script())
    find = partial(worker.copy.sentry.unusable_in, may_be_absolute=False)
    assert "home directory" in worker.call(lambda: find([{"path": Path("data.csv")}]))[1]
    assert worker.call(lambda: find(["new.csv", "data", 1.5])) is None


@in_child
def test_an_earlier_output_that_is_not_in_files_exists_but_cannot_be_read(new_script):
    write(".", {"out/old": "12345"})
    worker = Worker(new_script([], ["out"]))
    assert worker.call(lambda: (os.listdir("out"), os.path.getsize("out/old"))) == (["old"], 5)
    with pytest.raises(Refused, match="'out/old', because it is in outputs=, but not in files="):
        worker.call(lambda: output_of("cat", "out/old"))


@pytest.mark.parametrize("use", [Path.read_text, Path.touch, lambda path: glob.glob(f"{path.parent}/*")])
@in_child
def test_without_namespaces_an_absolute_path_raises(new_script, use):
    write(".", {"a": "1"})
    script = new_script()
    with pytest.raises(RuntimeError, match=r"use relative paths.*apparmor_restrict_unprivileged_userns"):
        Worker(script).call(lambda: use(script.here / "a"))


@in_child
def test_without_namespaces_a_file_is_not_said_to_be_missing(new_script):
    write(".", {"a": "1"})
    worker, layers = Worker(script := new_script()), script.layers()
    os.remove("a")  # The path leads nowhere, as on another machine.
    with pytest.raises(RuntimeError, match="use relative paths"):
        script.apply(worker.run(lambda: os.path.exists(script.here / "a"), layers)[1])


class Options:
    def __init__(self, path):
        self.path = path


@pytest.mark.parametrize(
    ("value", "found"),
    [
        ([Options(Path("/p/a"))], ["/p/a"]),
        ({"/p": 1}, ["/p"]),
        (partial(print, "sort --output=/p/a"), ["/p/a"]),
        ("file:///p/a", ["/p/a"]),
        (["/pp/a", "/q/p/a", "p/a", "http://host/p/a"], []),
        (eval(compile("lambda: 1", "/p/script.py", "eval")), []),
    ],
)
def test_absolute_paths_are_found_in_values_but_not_in_code(value, found):
    assert list(absolute_paths_in([value], ["/p"])) == found


def test_another_directory_under_the_same_path_is_not_shared(tmp_path):
    write(here := tmp_path / "project", {"a": "1"})
    marks = sharing.marks_of([str(here)])
    assert sharing.shares(marks)
    shutil.copytree(here.rename(tmp_path / "moved"), here)
    assert not sharing.sees(marks)


def test_a_clone_of_the_disk_is_not_shared_but_a_network_file_system_is(tmp_path):
    write(tmp_path, {"a": "1"})
    ((path, (_, device, inode), (changed_ns, is_new), _, witness, user),) = sharing.marks_of([str(tmp_path)])

    def from_elsewhere(changed_ns, is_on_network=False, user=user):
        return [(path, ("another kernel", device, inode), (changed_ns, is_new), is_on_network, witness, user)]

    assert sharing.shares(from_elsewhere(changed_ns))
    assert sharing.shares(from_elsewhere(changed_ns - 1, is_on_network=True))
    assert not sharing.sees(from_elsewhere(changed_ns + 1)) and not sharing.sees(from_elsewhere(changed_ns - 1))
    assert not sharing.shares(from_elsewhere(changed_ns, user=user + 1))


@pytest.mark.parametrize("files", [None, ["."]])
@in_child
def test_a_call_that_the_observer_cannot_follow_raises_unless_its_inputs_are_listed(new_script, files):
    channel.EVENT_BYTES = 10_000
    call = partial(Worker(new_script(files)).call, lambda: sum(os.path.exists(f"{each}.csv") for each in range(1_000)))
    if files:
        assert call() == 0
    else:
        with pytest.raises(Refused, match=r"the observer on .* it has used too many paths: .* Executor\(files="):
            call()

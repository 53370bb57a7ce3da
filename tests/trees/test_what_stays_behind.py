"""A call that looks for what only the script's machine has fails, even if it does without."""

import configparser
import glob
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child, write

from tasksprint.trees.delivery import Refused

FILES = {
    ".settings": "[a]", ".cache/model": "1", ".git/HEAD": "", "backend/.env": "1", "in/a.csv": "1",
    "../data/a.csv": "1", "../data/db": "", "models/CACHEDIR.TAG": "", "models/a.bin": "1",
}  # fmt: skip


def shell(line):
    subprocess.run(line, shell=True, capture_output=True, check=False)


MISSES = {
    ".settings": lambda: configparser.ConfigParser().read(".settings"),
    "backend/.env": lambda: os.path.isfile("backend/.env"),
    ".git": lambda: shell("test -d .git"),
    "models": lambda: glob.glob("models/*.bin"),
    "data": lambda: glob.glob("../data/*.csv"),
    "data/a.csv": lambda: shell("cat ../data/a.csv"),
    "data/db": lambda: (os.mkdir("../data"), sqlite3.connect("../data/db").close()),
}


@pytest.fixture
def script(new_script):
    write(".", FILES)
    return new_script()


@pytest.mark.parametrize("name", MISSES)
@in_child
def test_a_miss_names_the_path_and_applies_no_file(script, name):
    with pytest.raises(Refused, match=rf"does not have '.*{name}'.*files=\['\.', '.*{name}'\]|outside the script's"):
        Worker(script).call(lambda: (Path("out").touch(), MISSES[name]()))
    assert not (script.here / "out").exists()


@in_child
def test_a_listing_outside_the_copy_is_compared(script):
    with pytest.raises(Refused, match=r"does not have all entries of '.*', such as 'data'"):
        Worker(script).call(lambda: glob.glob("../*.csv"))


@in_child
def test_one_of_many_inputs_names_their_directory(script):
    write(script.here, {"../data/b.csv": "2"})
    with pytest.raises(Refused, match=r"does not have '.*data/a\.csv'.*files=\['\.', '[^']*/data'\]"):
        Worker(script).call(MISSES["data/a.csv"])


@in_child
def test_a_hidden_file_is_named_itself_because_its_directory_would_not_send_it(script):
    write(script.here, {"backend/.env.local": "1", "backend/.env.test.local": "2"})
    with pytest.raises(Refused, match=r"files=\['\.', 'backend/\.env\.local'\]"):
        Worker(script).call(partial(os.path.isfile, "backend/.env.local"))


def create_for_reading_too():
    with suppress(OSError), open("../data/new", "w+b"):
        pass


@pytest.mark.parametrize(
    "call",
    [
        partial(shell, "echo > ../data/new"),
        partial(shell, "test -e ../data/new || echo > ../data/new"),
        partial(shell, "cat ../data/new; echo >> ../data/new"),
        create_for_reading_too,
    ],
)
@in_child
def test_a_file_that_cannot_be_created_names_outputs(script, call):
    with pytest.raises(Refused, match=r"does not have the directory '.*data': name it in outputs="):
        Worker(script).call(call)


@in_child
def test_probes_for_what_both_lack_and_for_caches_and_new_files_are_harmless(script):
    def call():
        names = "matplotlibrc", ".other", "../other", ".cache/model", "later", "later.txt", "~/.nothing", "/usr/lib/no"
        os.path.realpath("../data/new.csv")
        return [name for name in names if os.path.exists(os.path.expanduser(name))]

    worker, layers = Worker(script), script.layers()
    write(script.here, {"later": "", "later.txt": ""})
    found, change = worker.run(call, layers)
    script.apply(change)
    assert found == []
    assert worker.run(lambda: os.path.exists("in/b.csv") or Path("in/a.csv").read_text()) == ("1", b"")


@in_child
def test_with_a_list_of_files_hidden_entries_count_as_absent_but_others_do_not(new_script):
    write(".", FILES)
    worker = Worker(new_script(["backend"]))
    assert worker.call(partial(os.path.exists, ".settings")) is False
    for name in "in/a.csv", "backend/.env":
        with pytest.raises(Refused, match=rf"pass files=\['backend', '{name}'\]"):
            worker.call(partial(os.path.exists, name))


@in_child
def test_what_an_initializer_has_missed_counts_for_each_call(script):
    def initialize():
        with worker.copy.sentry.setting_up():
            glob.glob("../data/*")

    worker = Worker(script)
    for call in initialize, int, int:
        with pytest.raises(Refused, match="data"):
            worker.call(call)


@in_child
def test_the_home_directory_stands_for_the_scripts(new_script, tmp_path):
    write(tmp_path, {"ann/data/a.csv": "1", "bob/notes": ""})
    os.environ["HOME"] = str(tmp_path / "bob")
    worker = Worker(script := new_script())
    _, change = worker.run(lambda: glob.glob(os.path.expanduser("~/data/*.csv")))
    os.environ["HOME"] = str(tmp_path / "ann")
    with pytest.raises(Refused, match="ann/data"):
        script.apply(change)


# --- Programs ---


def directly():
    with suppress(OSError):
        subprocess.run(["shout"], check=False)


@pytest.mark.parametrize(
    "start", [directly, lambda: shell("shout > out; true"), lambda: os.system("bash -c shout 2>&-")]
)
@in_child
def test_a_program_is_missing_if_only_the_script_has_it(new_script, tmp_path, start):
    worker = Worker(script := new_script())
    changes = [worker.run(each)[1] for each in (start, partial(shutil.which, "shout"), partial(shell, "cat /dev/null"))]
    assert changes[1:] == [b"", b""]
    write(tmp_path, {"bin/shout": ""})
    (tmp_path / "bin/shout").chmod(0o755)
    os.environ["PATH"] += f":{tmp_path}/bin"
    with pytest.raises(Refused, match="does not have the program 'shout'"):
        script.apply(changes[0])


# --- The machine's own files under the script's path ---


@pytest.mark.parametrize("line", ["cat {}/a", "test -s {}/a", "ls {}", "echo 2 > {}/a", "rm {}/a", "touch {}/new"])
@in_child
def test_without_namespaces_a_program_neither_uses_nor_changes_the_machines_own_files(new_script, line):
    write(".", {"a": "1"})
    worker = Worker(script := new_script())
    with pytest.raises(Refused, match="use relative paths"):
        worker.call(partial(shell, line.format(script.here)))
    assert (os.listdir(script.here), (script.here / "a").read_text()) == (["a"], "1")


@in_child
def test_a_traceback_does_not_count_as_reading_a_script_that_is_not_sent(new_script):
    write(".", {"main.py": "import traceback\ntraceback.format_stack()\n"})
    os.environ["HOME"] = os.getcwd()
    code = compile(Path("main.py").read_text(), "main.py", "exec")
    assert Worker(new_script()).run(lambda: exec(code, {}))[1] == b""


@in_child
def test_another_python_program_misses_nothing(new_script):
    write(".", {"tool.py": "import json, tempfile; tempfile.TemporaryFile()"})
    assert Worker(new_script()).call(partial(subprocess.call, [sys.executable, "tool.py"])) == 0

"""Runs a script with `resume=` several times, and tells which of its calls have run."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import NamedTuple

import pytest
from tests.cluster.isolated import isolated_cluster

HEAD = """
import functools, glob, os, random, shutil, sqlite3, subprocess, sys, time
from pathlib import Path
import tasksprint
record = os.environ.get("TASKSPRINT_RECORD", "done") or None
Executor = functools.partial(tasksprint.Executor, resume=record, **{options})
def ran(name):
    os.write(1, f"ran {{name}}\\n".encode())
"""


class Done(NamedTuple):
    out: str
    ran: list[str]
    said: str  # The run's line, without its first words.


class Project:
    def __init__(self, folder, options):
        self.folder, self.options = folder, options
        folder.mkdir()

    def __truediv__(self, name):
        return self.folder / name

    def write(self, files):
        for name, text in files.items():
            Path(self / name).parent.mkdir(parents=True, exist_ok=True)
            Path(self / name).write_text(textwrap.dedent(text))

    def script(self, text, **options):
        options = {"max_workers": 1, **self.options, **options}
        (self / "main.py").write_text(HEAD.format(options=options) + textwrap.dedent(text))

    def start(self, *arguments, **variables):
        return subprocess.Popen(
            [sys.executable, "-B", "main.py", *arguments], cwd=self.folder, env=os.environ | variables, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip

    def run(self, *arguments, **variables):
        with self.start(*arguments, **variables) as process:
            out, errors = process.communicate()
        assert (process.returncode, errors.count("\n") <= 1) == (0, True), errors
        lines = out.splitlines()
        ran = sorted(each[4:] for each in lines if each.startswith("ran "))
        said = errors.strip().removeprefix("tasksprint: resume= ")
        return Done("\n".join(each for each in lines if not each.startswith("ran ")), ran, said)


@pytest.fixture(scope="module")
def remote(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), hidden=[tmp_path_factory.getbasetemp()]) as started:
        if not started.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        yield started.options


@pytest.fixture
def local(tmp_path):
    return Project(tmp_path / "project", {})


@pytest.fixture(params=["in place", pytest.param("on a copy", marks=pytest.mark.slow)])
def project(request, tmp_path):
    return Project(tmp_path / "project", {} if request.param == "in place" else request.getfixturevalue("remote"))

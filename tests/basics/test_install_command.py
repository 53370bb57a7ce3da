"""Messages and pages give installation commands that work, although TaskSprint is on no package index."""

import re
import shlex
import subprocess
import sys
import tomllib
import venv
import zipfile
from pathlib import Path

import pytest

from tasksprint.basics import install_command as module
from tasksprint.basics.install_command import EXTRAS, install_command

PROJECT = Path(__file__).resolve().parents[2]


def test_the_extras_are_those_of_the_project():
    declared = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert {name: libraries for name, libraries in declared.items() if name not in ("dev", "docs", "test")} == EXTRAS


def test_nothing_asks_an_index_for_tasksprint():
    patterns = ("*.md", "docs/**/*.md", "examples/**/*.md", "nodes/*/*.md", "src/tasksprint/**/*.py")
    by_name = re.compile(r"tasksprint\[|pip install ['\"]?tasksprint")
    paths = [path for pattern in patterns for path in PROJECT.glob(pattern)]
    assert [path.name for path in paths if by_name.search(path.read_text())] == []


def test_the_command_names_this_interpreter_and_the_libraries(monkeypatch):
    monkeypatch.setattr(module, "find_spec", lambda name: object())
    monkeypatch.setattr(sys, "executable", "/my env/python")
    assert shlex.split(install_command("plots")) == ["/my env/python", "-m", "pip", "install", *EXTRAS["plots"]]


@pytest.mark.integration
@pytest.mark.parametrize("installer", ["pip", "uv", "none"])
def test_the_command_installs_into_the_environment_that_gave_it(installer, tmp_path):
    uv = module.find_uv()
    if installer == "uv" and not uv:
        pytest.skip("needs uv")
    venv.create(tmp_path / "an env", with_pip=installer == "pip", symlinks=True)
    if installer == "uv":
        (tmp_path / "an env/bin/uv").symlink_to(uv)
    with zipfile.ZipFile(tmp_path / "fsspec-2099-py3-none-any.whl", "w") as wheel:
        wheel.writestr("fsspec.py", "")
        wheel.writestr("fsspec-2099.dist-info/METADATA", "Metadata-Version: 2.1\nName: fsspec\nVersion: 2099\n")
        wheel.writestr("fsspec-2099.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("fsspec-2099.dist-info/RECORD", "")

    def run(*words):
        environment = {"PATH": str(tmp_path), "HOME": str(tmp_path)}
        return subprocess.check_output(words, cwd=tmp_path, env=environment, text=True).strip()

    python = tmp_path / "an env/bin/python"
    command = run(python, "-c", f"import runpy; print(runpy.run_path({module.__file__!r})['install_command']('urls'))")
    run("/bin/sh", "-c", f"{command} --quiet --no-index --find-links .")
    assert run(python, "-c", "import fsspec; print(fsspec.__file__)").startswith(str(tmp_path / "an env"))

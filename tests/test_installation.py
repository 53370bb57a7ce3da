"""TaskSprint installs and works without a C compiler, while a wheel build fails without one."""

import os
import runpy
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tasksprint.native import installation

PROJECT = Path(__file__).resolve().parent.parent
requires_compiled = runpy.run_path(str(PROJECT / "src" / "_native" / "build_policy.py"))["requires_compiled"]
SCRIPT = """
import tasksprint
from tasksprint.native import nonce

def search():
    return nonce.search(nonce.GENESIS, nonce.GENESIS_NONCE - 500, 1000, nonce.GENESIS_TARGET).hits[0][0]

with tasksprint.Executor(1) as executor:
    assert executor.submit(search).result() == nonce.GENESIS_NONCE
print(tasksprint.__file__)
"""
JOB = """
def map(line):
    for word in line.split():
        yield word, 1

def reduce(word, counts):
    yield word, sum(counts)
"""


@pytest.mark.parametrize(
    ("command", "environment", "expected"),
    [
        ("/venv/bin/python /venv/bin/pip install .", {}, False),
        ("python -m pip install build wheel .", {}, False),
        ("uv pip install .", {}, False),
        ("uv sync", {}, False),
        ("unknown-tool", {}, False),
        ("python -m build --wheel", {}, True),
        ("python /lib/build/__main__.py", {}, True),
        ("python /venv/bin/pyproject-build", {}, True),
        ("python -m pip wheel .", {}, True),
        ("uv build", {}, True),
        ("python setup.py bdist_wheel", {}, True),
        ("unknown-tool", {"CIBUILDWHEEL": "1"}, True),
        ("pip install -e .", {"TASKSPRINT_SANITIZE": "1"}, True),
        ("pip install .", {"TASKSPRINT_REQUIRE_COMPILED": "1"}, True),
        ("pip wheel .", {"TASKSPRINT_REQUIRE_COMPILED": "0"}, False),
    ],
)
def test_only_installations_may_lack_compiled_modules(command, environment, expected):
    assert requires_compiled(environment, command.split()) == expected


def test_every_compiled_module_is_listed_and_has_a_fallback():
    assert set(installation.MODULES) == {path.stem for path in (PROJECT / "src" / "_native").glob("*.pyx")}
    assert all(Path(installation.__file__).with_name(f"{name}_plain.py").exists() for name in installation.MODULES)


def test_the_warning_names_the_missing_modules_and_can_be_turned_off(monkeypatch):
    assert installation.fallback_warning() == ""
    monkeypatch.setitem(sys.modules, "tasksprint.native._lines", None)
    assert not installation.is_compiled("lines")
    assert "could not be compiled (lines)" in installation.fallback_warning()
    monkeypatch.setenv(installation.SILENCE, "1")
    assert installation.fallback_warning() == ""


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.warns
def test_without_a_compiler_an_installation_works_and_a_wheel_build_fails(tmp_path):
    if not all(map(find_spec, ("build", "Cython", "pip", "setuptools"))):
        pytest.skip("the build tools are not installed here: pip install '.[dev]'")
    source, target = tmp_path / "source", tmp_path / "installed"
    for name in ("src", "nodes"):
        shutil.copytree(PROJECT / name, source / name, ignore=shutil.ignore_patterns("*.so", "*.pyc", "*.egg-info"))
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(PROJECT / name, source)
    environment = {**os.environ, "CC": "false", "PYTHONPATH": str(target), "TASKSPRINT_HOME": str(tmp_path / "home")}

    def python(*words, code=0):
        command = [sys.executable, *words]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    (source / "src" / "tasksprint" / "retired.py").touch()
    failed = python("-m", "build", "--wheel", "--no-isolation", source, code=1)
    assert "A C compiler and Python's headers are needed" in failed.stdout + failed.stderr
    (source / "src" / "tasksprint" / "retired.py").unlink()
    assert list(source.glob("build/lib*/tasksprint/retired.py"))
    python("-m", "pip", "install", "--no-build-isolation", "--no-deps", "--no-index", "--target", target, source)
    assert not (target / "tasksprint" / "retired.py").exists(), "a module of an earlier build has been installed"

    version = python("-m", "tasksprint", "--version").stdout.splitlines()
    assert version[1:] == [f"pure-Python fallbacks: {', '.join(installation.MODULES)}"]
    (tmp_path / "words.txt").write_text("to be or not to be\n")
    (tmp_path / "job.py").write_text(JOB)
    for app in (["wordcount"], ["mapreduce", "job.py"]):
        done = python("-m", "tasksprint", "run", *app, "words.txt", "--output", app[0])
        assert done.stderr.count("warning: using slower pure-Python versions") == 1
        lines = [line for part in (tmp_path / app[0]).glob("part-*") for line in part.read_text().splitlines()]
        assert sorted(lines) == ["be\t2", "not\t1", "or\t1", "to\t2"]
    done = python("-c", SCRIPT)
    assert done.stdout.startswith(str(target))
    assert done.stderr.count("using slower pure-Python versions") == 1

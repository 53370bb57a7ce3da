"""The check that tests without faults cause no warnings."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

CASES = """
import logging, subprocess, sys, pytest

def run(**options):
    subprocess.run([sys.executable, "-Sc", "import warnings; warnings.warn('x')"], **options)

def test_logs(): logging.getLogger("tasksprint.part").warning("x")
def test_captures(): run(capture_output=True)
def test_inherits(): run()
def test_informs(): logging.getLogger("tasksprint").info("x")
def test_examines(caplog): test_logs()
@pytest.mark.warns
def test_declares(): test_logs(), run()
"""


@pytest.mark.integration
def test_a_test_fails_if_it_causes_a_warning_that_it_has_not_declared(tmp_path, monkeypatch):
    (tmp_path / "test_cases.py").write_text(CASES)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent.parent))
    command = [sys.executable, "-m", "pytest", "-p", "tests.quiet"]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert re.findall(r"^FAILED \S+::test_(\w+)", printed, re.MULTILINE) == ["logs", "captures", "inherits"], printed
    assert "3 passed" in printed

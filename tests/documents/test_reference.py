"""The reference pages list every environment variable, JSON field and metric that the code has."""

import ast
import json
import re
from pathlib import Path

import pytest
from tests.documents.user import run

from tasksprint.dashboard.site import Metrics
from tasksprint.sdk.inheritance import THREADS
from tasksprint.view.vocabulary import Obstacle

PROJECT = Path(__file__).resolve().parents[2]
SOURCE = PROJECT / "src" / "tasksprint"
# The keys of these JSON objects are data, such as addresses and task names, and not field names.
MAPPINGS = {"coordinators", "copies", "stages", "refusals", "unreached", "damaged"}


def documented(page):
    """Return the names that appear in backticks in the tables of a page."""
    rows = [line for line in (PROJECT / "docs" / page).read_text().splitlines() if line.startswith("|")]
    return {name for row in rows for name in re.findall(r"`([^`]+)`", row)}


def fields(value, parent=""):
    """Yield the field names in a JSON value, at any depth."""
    if isinstance(value, list):
        for item in value:
            yield from fields(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if parent not in MAPPINGS:
                yield name
            yield from fields(item, name)


def test_every_environment_variable_is_documented():
    code = "\n".join(path.read_text() for path in [PROJECT / "setup.py", *SOURCE.rglob("*.py")])
    ours = set(re.findall(r'"(_?TASKSPRINT_[A-Z_]+)["=]', code))
    others = set(re.findall(r'(?:environ\.get|getenv)\("([A-Z_]+)"', code))
    assert "TASKSPRINT_HOME" in ours & others
    assert (ours | others | set(THREADS)) - documented("environment.md") - documented("development.md") == set()


def test_the_documented_metrics_are_those_that_the_dashboard_exports():
    empty_cluster = {"cluster": {"clients": []}, "coordinators": [], "jobs": [], "trouble": ""}
    exported = {metric.name for metric in Metrics(empty_cluster).collect()}
    assert exported == {name for name in documented("monitoring.md") if name.startswith("tasksprint_")}


def test_every_json_field_in_the_status_modules_is_documented():
    """This includes the fields that a healthy cluster does not print, such as those of a paused client."""
    modules = ("view/status.py", "api/status.py", "coordinator/requests/progress.py")
    nodes = [node for module in modules for node in ast.walk(ast.parse((SOURCE / module).read_text()))]
    keys = [key for node in nodes if isinstance(node, ast.Dict) for key in node.keys]
    names = {key.value for key in keys if isinstance(key, ast.Constant)}
    assert "for_ms" in names
    # The JSON lists only tasks that no client can run, so the obstacles of other tasks never appear in it.
    codes = set(Obstacle) - {Obstacle.BUSY, Obstacle.PAUSED, Obstacle.SCHEDULER}
    assert (names | codes) - documented("json-output.md") == set()


@pytest.mark.integration
def test_every_json_field_that_the_commands_print_is_documented(tmp_path, home):
    (tmp_path / "words.txt").write_text("one two two\n")
    run(["tasksprint", "submit", "wordcount", "words.txt", "--name", "reference"], tmp_path, home)
    for command in (["status"], ["status", "reference"], ["jobs"], ["members"], ["why", "reference"]):
        printed = set(fields(json.loads(run(["tasksprint", *command, "--json"], tmp_path, home))))
        assert printed, command
        assert printed - documented("json-output.md") == set(), command

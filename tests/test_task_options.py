"""Every front end offers every task option, and each option arrives in the log with the same meaning."""

import inspect
import json
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tasksprint import Executor, Scheduler
from tasksprint.executor import options as call_options
from tasksprint.executor.runtime.task_builder import Place, task_of
from tasksprint.sdk.task_options import DEFAULTS, OPTIONS
from tasksprint.wire.scheduler_messages import action_of, parse

PROJECT = Path(__file__).parents[1]
GIVEN = {
    "cores": 2, "memory": 1024, "gpus": 1, "labels": ["fast"], "retries": 5, "timeout_s": 1.5, "side_effects": True,
    "cache": "v1", "replicas": 3, "quorum": 2, "same_processor": True, "limit": ("db", 4),
}  # fmt: skip
LOGGED = {
    "cores": 2, "memory": 1024, "labels": ["fast", "gpus:1"], "retries": 5, "timeout_ms": 1500, "side_effects": True,
    "cache": "v1", "replicas": 3, "quorum": 2, "same_processor": True, "limit": ("db", 4),
}  # fmt: skip
# Some options exclude each other, so each test runs once without each of these groups.
each_combination = pytest.mark.parametrize(
    "left_out",
    [{"quorum": 1, "replicas": 1, "same_processor": False}, {"side_effects": False, "limit": None}],
    ids=", ".join,
)
JAVASCRIPT_NAMES = {"timeout_s": "timeout", "side_effects": "sideEffects", "same_processor": "sameProcessor"}
CONVERSATION = [
    {"type": "hello", "version": 1, "job": "j", "seed": "0000000000000007", "folder": ".", "limits": True},
    {"events": [{"event": "init", "seq": 1, "now": 0, "args": {}}]},
    {"type": "bye"},
]


def logged(task):
    return {name: getattr(task, name) for name in LOGGED}


def first_task(command):
    """Run a scheduler until it has answered `init`, and return its first task as the log would store it."""
    lines = "".join(json.dumps(message) + "\n" for message in CONVERSATION)
    done = subprocess.run(command, input=lines.encode(), capture_output=True, check=True, timeout=60)
    return action_of(parse(done.stdout.splitlines()[1]).answers[0].actions[0])


def test_these_tests_cover_every_option():
    assert GIVEN.keys() == OPTIONS.keys()
    assert all(value != DEFAULTS[name] for name, value in GIVEN.items())


def test_start_task_has_every_option_with_its_default():
    parameters = inspect.signature(Scheduler.start_task).parameters
    assert {name: parameters[name].default for name in OPTIONS} == DEFAULTS


@pytest.mark.parametrize("function", [Scheduler.start_task, Executor.options])
def test_every_option_is_in_the_docstring(function):
    assert [name for name in OPTIONS if f" {name}: " not in function.__doc__] == []


def test_every_option_is_in_the_manual():
    page = (PROJECT / "docs" / "task-options.md").read_text()
    assert [name for name in OPTIONS if f"| `{name}` |" not in page and f"`{name}=" not in page] == []


@each_combination
def test_the_python_sdk_passes_every_option_on(tmp_path, left_out):
    program = tmp_path / "program.py"
    program.write_text(
        "from tasksprint import Scheduler\n"
        "class Starts(Scheduler):\n"
        f"    def init(self, args): self.start_task('work', **{GIVEN | left_out!r})\n"
    )
    assert logged(first_task([sys.executable, "-m", "tasksprint.sdk", program, "scheduler"])) == LOGGED | left_out


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("node"), reason="Node.js is not installed")
@each_combination
def test_the_javascript_sdk_passes_every_option_on(left_out):
    options = json.dumps({JAVASCRIPT_NAMES.get(name, name): value for name, value in (GIVEN | left_out).items()})
    sdk = json.dumps(str(PROJECT / "nodes" / "javascript" / "tasksprint.js"))
    program = f"require({sdk}).scheduler({{ init(job) {{ job.startTask('work', null, {options}) }} }})"
    assert logged(first_task(["node", "-e", program])) == LOGGED | left_out
    if "limit" not in left_out:
        hello = {name: value for name, value in CONVERSATION[0].items() if name != "limits"}
        lines = "".join(json.dumps(message) + "\n" for message in [hello, *CONVERSATION[1:]])
        done = subprocess.run(["node", "-e", program], input=lines, capture_output=True, text=True, timeout=60)
        assert "would ignore the option 'limit'" in done.stdout + done.stderr


@each_combination
def test_the_executor_passes_every_option_on(left_out):
    options = call_options.updated(call_options.DEFAULTS, GIVEN | left_out)
    part = SimpleNamespace(blob="", variables=dict)
    request = SimpleNamespace(
        options=options, inputs={}, function=part, arguments=part, context=part, table=part, stays=False,
        identity="v1", cache_keys={None: ("v1", "")}, crash_retries=0, checkpoint=None, setup=None,
        has_pieces=False, label=None, noun="call", files=None, awaited=(),
    )  # fmt: skip
    call = SimpleNamespace(request=request, name="f", number=1, ticket=None, is_range=False)
    task = task_of(call, 1, Place(2, False, "", False))
    assert logged(task) == LOGGED | left_out


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"quorum": 2}, "cannot be more than replicas=1"),
        ({"quorum": 2, "replicas": 2, "side_effects": True}, "cannot have a quorum"),
        ({"limit": ("db", 4), "replicas": 2}, "cannot have replicas"),
        ({"limit": ("db", 0)}, "must be from 1 to 10000"),
        ({"limit": ("", 4)}, "must have 1 to"),
        ({"replicas": 0}, "replicas=0 must be from 1"),
    ],
)
def test_the_executor_refuses_options_that_contradict_each_other(options, message):
    with pytest.raises(ValueError, match=message):
        call_options.updated(call_options.DEFAULTS, options)

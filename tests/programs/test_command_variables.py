"""A program gets the variables of its job as `env` would set them, but no command line shows their values."""

import asyncio
import os
import subprocess
import sys

import psutil
import pytest

from tasksprint.api.jobs.definition import LAUNCHER
from tasksprint.basics.job_variables import with_variables
from tasksprint.programs.child import expanded
from tasksprint.programs.command_variables import without_values
from tasksprint.programs.processes import SystemProcesses
from tasksprint.programs.sandbox import KEYS, NoSandbox, Sandbox
from tasksprint.submitter.input_files import COPIES_CHECK

VALUE = "made-up value"
ASSIGNMENTS = [f"KEY={VALUE}", "EMPTY=", "a.b=c=d\n'$e", "BYTES=\udcff", "LANG=C", "PATH=/usr/bin:/bin:/elsewhere"]
# Release 0.6 has stored jobs with this check of the client's release.
RELEASE_CHECK = ["sh", "-c", '"$0" -c "$1" && shift && exec "$@"', "@python", "pass"]
WRAPPERS = {
    "none": [],
    "files": LAUNCHER,
    "all": ["sh", "-c", COPIES_CHECK, "@python", ".", *RELEASE_CHECK, *LAUNCHER],
    "variables": ["env", "KEY=earlier", "OTHER=1"],
}
ENVIRONMENT = {"PATH": os.defpath, "LANG": "C"}


def outcome(command, environment, folder):
    done = subprocess.run(expanded(command), env=environment, cwd=folder, capture_output=True, check=False)
    return done.returncode, sorted(done.stdout.split(b"\n"))


@pytest.mark.parametrize("wrapper", WRAPPERS)
@pytest.mark.parametrize("locale", [{}, {"LC_CTYPE": "C"}])
def test_the_program_gets_the_same_environment_as_from_env(tmp_path, wrapper, locale):
    command = WRAPPERS[wrapper] + with_variables(["printenv"], ASSIGNMENTS)
    private, environment = without_values(command, ENVIRONMENT | locale)
    assert not [word for word in private if "KEY=" in word]
    code, lines = outcome(private, environment, tmp_path)
    assert (code, lines) == outcome(command, ENVIRONMENT | locale, tmp_path)
    assert f"KEY={VALUE}".encode() in lines


@pytest.mark.parametrize(
    ("program", "code"), [(["./script"], 3), (["missing"], 127), (["sh", "-c", "kill -PIPE $$"], -13)]
)
def test_the_program_starts_and_ends_as_with_env(tmp_path, program, code):
    (tmp_path / "script").write_text("exit 3")
    (tmp_path / "script").chmod(0o755)
    assert outcome(*without_values(with_variables(program, ASSIGNMENTS), ENVIRONMENT), tmp_path)[0] == code


@pytest.mark.parametrize("command", [["train", "env", "rate=1", "x"], ["env", "--chdir=/", "x"], ["env", "A=1"], []])
def test_other_commands_stay_as_they_are(command):
    assert without_values(command, ENVIRONMENT) == (command, ENVIRONMENT)


@pytest.mark.integration
def test_a_sandbox_neither_shows_the_variables_nor_is_affected_by_them(tmp_path):
    async def scenario():
        (folder := tmp_path / "jobs" / "one" / "work").mkdir(parents=True)
        try:
            processes = SystemProcesses(Sandbox(tmp_path, list, KEYS))
        except NoSandbox as error:
            pytest.skip(str(error))
        printed, ended = asyncio.Queue(), asyncio.Queue()
        command = with_variables(["sh", "-c", 'echo "$LD_LIBRARY_PATH"; cat'], [f"LD_LIBRARY_PATH={VALUE}"])
        callbacks = {"on_output": printed.put_nowait, "on_stderr": None, "on_exit": ended.put_nowait}
        child = processes.start(command, folder=folder, **callbacks)
        try:
            assert await printed.get() == f"{VALUE}\n".encode()
            outer = psutil.Process(child.pid)
            assert VALUE not in str([each.cmdline() for each in (outer, *outer.children(recursive=True))])
            assert outer.environ().get("LD_LIBRARY_PATH") != VALUE
        finally:
            child.close_input()
            await ended.get()
            processes.close()

    asyncio.run(scenario())


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process change its command line")
def test_a_command_hides_the_values_that_the_user_has_typed():
    words = [
        "--local",
        "--env",
        "A=first=1",
        "--env=B=second",
        "--env",
        "PATH",
        "echo $A $B; cat /proc/$PARALLEL_PID/cmdline",
    ]
    printed = subprocess.check_output([sys.executable, "-m", "tasksprint", "map", *words, "#", ":::", "x"], text=True)
    values, line = printed.split("\n")
    assert values == "first=1 second"
    assert line.split("\0")[5:11] == ["--env", "A=*******", "--env=B=******", "--env", "PATH", words[-1]]

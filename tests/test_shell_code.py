"""ShellCheck accepts all shell code that TaskSprint generates.

`generated` must return every such text. To ensure that, each string in the package that looks like shell code must
occur in one of these texts, or have an entry in NOT_CHECKED. The completion scripts come from click, and a systemd unit
uses no shell.
"""

import ast
import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.waiting import wait_until

import tasksprint
from tasksprint.api.jobs.definition import LAUNCHER
from tasksprint.apps.commands.request import Request
from tasksprint.cli.setup import new
from tasksprint.deploy import installation, kubernetes
from tasksprint.deploy.slurm import batch
from tasksprint.programs import command_variables, reaper
from tasksprint.shell_map import workdir
from tasksprint.submitter import input_files
from tasksprint.worker.packages import children

pytestmark = pytest.mark.integration

SOURCE = Path(tasksprint.__file__).parent
AWKWARD = "/a b/[c]*'s $d"
LOOKS_LIKE_SHELL = re.compile(
    r"""\$[{(@?!#\d]|(?<!^)\$[a-zA-Z]|^\$[A-Z_]{2}| && | \|\| |^#!|\brm -|\b(exec|trap) |\bexport \w+=|; (do|then)\s"""
    r"|> ?/dev/null|\bsh -c"
)
SHELL = re.compile(r"(/bin/)?(ba|da|z)?sh")
# The strings that look like shell code but need no check. Each module has a pattern for them.
NOT_CHECKED = {
    "api/slurm_options.py": r"such as '\$TMPDIR'",
    "apps/commands/quoting.py": r"^inside ",
    "apps/mapreduce/formulas.py": r"^\\\$",  # A regular expression.
    "basics/install_command.py": r"^ -m ensurepip && $",  # An error message shows it between two quoted commands.
    "bench/miner.py": r"^exec $",  # The user's command follows.
    "cli/daemons/daemons.py": r"or '\$TMPDIR'",
    "cli/execute/programs.py": r"^#!/bin/sh|realpath",  # It recognizes the launchers that installers write.
    "cli/map/command.py": r"as with \$TMPDIR|options in \$PARALLEL",
    "cli/map/preset_options.py": r"^\$PARALLEL$|from \$PARALLEL",
    "cli/map/ssh_machines.py": r"into \$PARALLEL_SSH",
    "cli/setup/completion.py": r"compinit",  # ShellCheck does not support zsh.
    "dashboard/report.py": r"^<!doctype html>|^<section>",
    "deploy/slurm/shell_lines.py": r"^\\\$",  # A regular expression.
    "deploy/ssh_install.py": r"^sh -c $",  # A text of `installation` follows.
    "mirror/imports/protected_files.py": r"^SELECT ",
    "storage/errors.py": r"; then restore ",
    "worker/command_lines.py": r"\\\$",  # Regular expressions.
}
# The modules that name a shell, but only pass it the user's commands or the texts of another module.
WITHOUT_OWN_CODE = {
    "apps/commands/node.py", "apps/commands/quoting.py", "apps/commands/spawn.py", "apps/mapreduce/programs.py",
    "bench/miner.py", "cli/debug/simulate_script.py", "cli/setup/completion.py", "deploy/ssh_install.py",
    "programs/inherited.py", "programs/other_user.py", "shell_map/parent_process.py", "trees/sentry.py",
    "worker/command_lines.py",
}  # fmt: skip
# Code for a second shell is in single quotes on purpose (SC2016), and sourced files are elsewhere (SC1091).
IGNORED = {2016, 1091}
# These report variables and functions that are set or used outside the text.
OF_A_FRAGMENT = {2034, 2154, 2317}


def batch_scripts():
    options = batch.BatchOptions(batch.this_installation(), labels=AWKWARD, pass_env="A*", scratch=f"{AWKWARD}/$TMPDIR")
    with_setup = batch.BatchOptions(setup=("module load a", f"export A={shlex.quote(AWKWARD)}"), sbatch=("-N2",))
    array, autoscaled = batch.submission("lab", [0], options), batch.submission("lab", [0], options, autoscaled_as="a")
    single = batch.Submission("lab", [0], [f"--chdir={AWKWARD}"], array.body, is_array=False)
    return [each.script for each in (array, autoscaled, single, batch.submission("lab", [0], with_setup))]


def literals(module, pattern):
    """Return the matching strings of a module, for code that has neither a name nor a variable part."""
    return [text for text in strings(ast.parse((SOURCE / module).read_text())) if re.search(pattern, text)]


@pytest.fixture
def generated(monkeypatch):
    """The shell texts, by the module that generates them."""
    monkeypatch.setenv("TASKSPRINT_HOME", AWKWARD)
    monkeypatch.setattr(batch, "import_root", lambda: AWKWARD)
    commands = [Request("true", True, workdir=each) for each in (AWKWARD, workdir.TEMPORARY)]
    installing = [each.format(name="a") for each in (installation.PROBE, installation.INSTALL)]
    return {
        "api/jobs/definition.py": [LAUNCHER[2]],
        "cli/setup/new.py": [
            new.SHELL,
            new.BUILD_AND_RUN,
            (new.languages_directory() / "shell/tasksprint.sh").read_text(),
        ],
        "deploy/installation.py": [installation.UNPACK, *installing],
        "deploy/kubernetes.py": list(kubernetes.SCRIPTS.values()),
        "deploy/slurm/batch.py": batch_scripts(),
        "programs/command_variables.py": [command_variables.WRAPPER_END],
        "submitter/ssh_tunnels.py": literals("submitter/ssh_tunnels.py", "^read "),
        "programs/own_pid.py": literals("programs/own_pid.py", "^exec "),
        "programs/reaper.py": [reaper._SCRIPT],
        "programs/sandbox.py": literals("programs/sandbox.py", "^test "),
        "programs/set_variables.py": literals("programs/set_variables.py", "^exec "),
        "shell_map/workdir.py": [workdir.entered(each).line for each in commands],
        "submitter/input_files.py": [input_files.COPIES_CHECK],
        "worker/packages/children.py": [children.command_script(Path(AWKWARD), "a", "b")],
    }


def nested(text):
    """Return the code that a text passes to `trap` or to a second shell. ShellCheck sees only a string there."""
    return [shlex.split(word)[0] for word in re.findall(r"""(?:trap|sh -c) ((?:'[^']*'|"'")+)""", text)]


def strings(tree):
    """Yield the string literals of a module, and the fixed parts of its f-strings, but no docstrings."""
    docstrings = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str | bytes) and id(node) not in docstrings:
            yield node.value if isinstance(node.value, str) else node.value.decode("latin-1")


def uses_shell(source, tree):
    calls = re.search(r"shell=True|subprocess_shell\(|os\.(system|popen)\(|\.get(status)?output\(", source)
    return bool(calls) or any(map(SHELL.fullmatch, strings(tree)))


@pytest.mark.skipif(not shutil.which("shellcheck"), reason="needs ShellCheck")
def test_shellcheck_accepts_all_generated_code(generated, tmp_path):
    ignored = {}
    for module, texts in generated.items():
        whole = [(text, OF_A_FRAGMENT if module == "cli/setup/new.py" else set()) for text in texts]
        inner = [(each, OF_A_FRAGMENT) for text in texts for each in nested(text)]
        for text, codes in whole + inner:
            path = tmp_path / f"{Path(module).stem}-{len(ignored)}"
            path.write_text(text)
            ignored[str(path)] = IGNORED | codes
    done = subprocess.run(
        ["shellcheck", "--norc", "-s", "sh", "-f", "json", *ignored], capture_output=True, check=False
    )
    findings = [each for each in json.loads(done.stdout) if each["code"] not in ignored[each["file"]]]
    assert not findings, "\n".join("{file}:{line}: SC{code} {message}".format_map(each) for each in findings)


@pytest.mark.parametrize("name", ["ann tmp", "an*", "[a]nn", "ann's"])
@pytest.mark.slow
def test_the_code_that_deletes_takes_a_path_literally(tmp_path, name):
    for each in (other := tmp_path / "ann", own := tmp_path / name):
        (each / ".parallel" / "tmp").mkdir(parents=True)
    line = workdir.entered(Request("pwd", True, workdir=workdir.TEMPORARY)).line
    used = Path(subprocess.check_output(["/bin/sh", "-c", line], env=os.environ | {"HOME": str(own)}, text=True)[:-1])
    assert used.is_relative_to(own) and not used.exists()
    cleaner = reaper.Reaper()
    cleaner.remove_folder(own)
    cleaner.close()
    wait_until(lambda: not own.exists())
    assert (other / ".parallel" / "tmp").exists()


@pytest.mark.slow
def test_all_shell_code_in_the_package_is_checked(generated):
    checked = "\n".join(each for texts in generated.values() for text in texts for each in (text, *nested(text)))
    missed = []
    for path in sorted(SOURCE.rglob("*.py")):
        module, tree = str(path.relative_to(SOURCE)), ast.parse(source := path.read_text())
        if uses_shell(source, tree) and module not in {*generated, *WITHOUT_OWN_CODE}:
            missed.append(f"{module} starts a shell")
        for text in strings(tree):
            # The protocol has the key "$file", and a template for `str.format` has fields and doubled braces.
            if LOOKS_LIKE_SHELL.search(text.replace('"$file"', "")) and not re.search(
                NOT_CHECKED.get(module, "$."), text
            ):
                parts = re.split(r"[{}]|(?<=\{)name(?=\})", text)
                missed += [f"{module}: {text!r}"] * any(part not in checked for part in parts)
    assert not missed, "add this code to `generated`:\n" + "\n".join(missed)

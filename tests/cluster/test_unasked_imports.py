"""A module that a worker imports only for what it has registered elsewhere must not destroy the script's files."""

import textwrap

import pytest
from tests.cluster.running import python

SCRIPT = """
import multiprocessing, sys, concurrent.futures, tasksprint
import hooks
if __name__ == "__main__":
{setup}
    with open("results.txt", "a") as file:
        file.write("computed")
    if sys.argv[1] == "tasksprint":
        pool = tasksprint.Executor(1)
    else:
        pool = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(sys.argv[1]))
    with pool:
        print(pool.submit({call}).result())
    print(open("results.txt").read())
"""
HOOKS = "HOOKS = []\nclass Base: pass\ndef count(): return len(HOOKS)\ndef kinds(): return len(Base.__subclasses__())"
REPORT = "import hooks, logging, os, pathlib, shutil, sqlite3\n{effect}\ndef hook(): pass\n{registration}"
# For each reason to import the module: its last line, the script's lines, and the call.
REASONS = {
    "a callback that the script adds": ("", "import report; hooks.HOOKS.append(report.hook)", "hooks.count"),
    "a callback that it adds": ("hooks.HOOKS.append(hook)", "import report", "hooks.count"),
    "a subclass": ("class Kind(hooks.Base): pass", "__import__('rep' + 'ort'.lower())", "hooks.kinds"),
    "an earlier import": ("", "import report; hooks.HOOKS = [1]; import late", "late.count"),
}
LATE = "import hooks\nCOUNT = len(hooks.HOOKS)\ndef count(): return COUNT + 0 * len(hooks.HOOKS)"
TRUNCATION = "open('results.txt', 'w').close()"


def run(folder, effect, reason="a callback that the script adds", system="tasksprint", *, call=None):
    registration, setup, default_call = REASONS[reason]
    if reason == "an earlier import":
        (folder / "late.py").write_text(LATE + "\ndef unused():\n import report")
    (folder / "hooks.py").write_text(HOOKS)
    (folder / "report.py").write_text(REPORT.format(effect=effect, registration=registration))
    (folder / "script.py").write_text(SCRIPT.format(setup=textwrap.indent(setup, "    "), call=call or default_call))
    return python(folder, "script.py", system)


@pytest.mark.parametrize("reason", REASONS)
def test_the_results_survive_whatever_the_reason_for_the_import(tmp_path, reason):
    done = run(tmp_path, TRUNCATION, reason)
    assert (done.stdout, done.stderr) == (run(tmp_path, TRUNCATION, reason, "fork").stdout, "")
    assert done.stdout == "1\ncomputed\n"


@pytest.mark.parametrize(
    "effect",
    [
        "LOG = open('results.txt', 'w')",
        "pathlib.Path('results.txt').write_text('')",
        "logging.getLogger('report').addHandler(logging.FileHandler('results.txt', mode='w'))",
        "open('new.txt', 'w').close(); os.replace('new.txt', 'results.txt')",
        "import writer",
    ],
)
def test_the_results_survive_however_the_module_overwrites_them(tmp_path, effect):
    (tmp_path / "writer.py").write_text(TRUNCATION)
    done = run(tmp_path, effect)
    assert (done.stdout, done.stderr) == ("1\ncomputed\n", "")


@pytest.mark.warns
def test_a_deletion_is_skipped_with_a_warning(tmp_path):
    done = run(tmp_path, "pathlib.Path('results.txt').unlink(missing_ok=True)")
    assert done.stdout == "1\ncomputed\n"
    assert "a worker imports report but skips line 2 of report" in done.stderr


@pytest.mark.warns
@pytest.mark.parametrize(
    ("effect", "cause"),
    [
        ("if os.path.exists('results.txt'): os.rename('results.txt', 'old.txt'); " + TRUNCATION, "moves results.txt"),
        (TRUNCATION + "; assert not open('results.txt').read()", "do that in a function"),
    ],
)
def test_a_module_that_must_change_a_file_is_still_imported_with_a_warning(tmp_path, effect, cause):
    done = run(tmp_path, effect)
    assert done.stdout.startswith("1\n")
    assert "a worker imports report and lets it change existing files" in done.stderr and cause in done.stderr


def test_the_module_keeps_its_own_patches_and_appends_as_usual(tmp_path):
    effect = "def remove(path): return 'patched'\nos.remove = remove\nprint('.', file=open('imports.txt', 'a'))"
    done = run(tmp_path, effect, call="lambda: (hooks.count(), __import__('os').remove('results.txt'))")
    assert done.stdout == "(1, 'patched')\ncomputed\n"
    assert (tmp_path / "imports.txt").read_text() == ".\n.\n"

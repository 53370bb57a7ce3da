"""What the page shows in a real Chromium when a local script ends, and its cluster with it."""

import subprocess
import sys
from contextlib import contextmanager

import pytest
from tests.dashboard import browser
from tests.dashboard.live import dashboard, listed, text
from tests.waiting import wait_until

from tasksprint.submitter.own_clusters import own_clusters

pytest.importorskip("uvicorn")
pytestmark = [pytest.mark.skipif(not browser.PATH, reason="Chromium is not installed"), pytest.mark.slow]

SCRIPT = """
import time
from tasksprint import Executor

def work(number):
    time.sleep(0.02)
    if number == {bad}:
        raise ValueError("<b>bad</b> number")

def main(executor):
    print(flush=True)
    input()
    list(executor.map(work, range({count})))

{ending}
"""
IN_BLOCK = "with Executor(2) as executor:\n    main(executor)"
FIRST_JOB = "document.querySelector('.job > button')?.innerText.replaceAll('\\n', ' | ')"


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))


@contextmanager
def script(path, ending=IN_BLOCK, bad=None, count=300):
    """Start a script that begins its map when `go` is called."""
    path.write_text(SCRIPT.format(bad=bad, count=count, ending=ending))
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, path], cwd=path.parent, text=True, **pipes) as process:
        try:
            process.stdout.readline()
            wait_until(lambda: process.pid in (own.pid for own in own_clusters()))  # It starts in the background.
            process.go = lambda: print(file=process.stdin, flush=True)
            yield process
        finally:
            process.kill()


def ended(page, process):
    """Return the row of the latest job, once the page knows that the script has ended."""
    process.wait()
    page.until(f"{text('#trouble')}.includes('has ended')")
    print(row := page.value(FIRST_JOB))
    return row


def test_a_map_is_followed_to_its_end(tmp_path):
    with script(tmp_path / "first.py") as process, dashboard() as page:
        process.go()
        row = ended(page, process)
        page.picture(tmp_path / "done.png")
        assert "300 of 300 calls | done" in row and "running" not in row


def test_a_script_that_crashes_after_its_map_has_failed(tmp_path):
    with script(tmp_path / "crash.py", "executor = Executor(2)\nmain(executor)\n{}[1]") as process, dashboard() as page:
        process.go()
        row = ended(page, process)
        assert "300 of 300 calls | failed" in row and "Its script raised KeyError" in row


@pytest.mark.faults
def test_a_killed_script_keeps_its_last_counts_as_such(tmp_path):
    with script(tmp_path / "killed.py", count=3_000) as process, dashboard() as page:
        process.go()
        page.until(f"{FIRST_JOB}?.includes(' left')")
        process.kill()
        row = ended(page, process)
        assert "unfinished | killed" in row and "last counts seen" in row and "running" not in row


def test_the_next_script_appears_and_the_old_figures_are_past(tmp_path):
    with script(tmp_path / "first.py") as first, dashboard() as page:
        first.go()
        page.until(f"{FIRST_JOB}?.includes(' left')")
        assert " left" not in ended(page, first) and "%" not in page.value(text("#totals dd, .machine .share"))
        with script(tmp_path / "second.py", count=3_000) as second:
            second.go()
            page.until(f"{FIRST_JOB}?.match(/^second.py.*of 3,000 calls.* left/)")
            assert page.value("document.querySelector('#trouble').hidden")
            assert listed(page, "", job=1) == []
            print(old := page.until(f"{text('.job.past')}.match(/.*Status.*/)?.[0]"))
            page.picture(tmp_path / "second.png")
            assert old.startswith("first.py") and "past, as of" in old and "This list is incomplete" in old
            assert "token" not in old
            second.terminate()


def test_an_aborted_map_has_failed_and_counts_the_calls_that_never_ran(tmp_path):
    with script(tmp_path / "abort.py", bad=40) as process, dashboard() as page:
        process.go()
        row = ended(page, process)
        assert " of 300 calls, 1 failed, " in row and " never ran | failed" in row and "raised ValueError" in row
        ((call, name, state, *_, error),) = listed(page, "")
        page.picture(tmp_path / "aborted.png")
        assert (call, name, state, error.strip()) == ("call 41", "work", "failed", "ValueError: <b>bad</b> number")
        assert "done" not in page.value(text(".job .summary p"))


def test_the_page_says_that_it_is_old_once_the_dashboard_has_stopped(tmp_path):
    with script(tmp_path / "long.py", count=3_000) as process, dashboard() as page:
        process.go()
        page.until(f"{FIRST_JOB}?.includes(' left')")
        page.server.terminate()
        page.server.wait()
        page.until(f"{text('#trouble')}.includes('This page shows the state of')")
        assert " left" not in page.value(FIRST_JOB) and "%" not in page.value(text("#totals dd, .machine .share"))


def test_each_executor_of_a_script_has_its_own_final_counts(tmp_path):
    direct = "with Executor(2) as executor:\n    for _ in range(700):\n        executor.submit(abs, 1).result()"
    with script(tmp_path / "two.py", f"{IN_BLOCK}\n{direct}", count=30) as process, dashboard() as page:
        process.go()
        process.wait()
        page.until(f"{text('.job.past .number:not(.ended, .left)')} === '700 of 700 calls|done|30 of 30 calls|done'")

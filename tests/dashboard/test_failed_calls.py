"""Failed calls on the page and in the report, in a real Chromium."""

import re
import threading
import time
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.dashboard import browser
from tests.dashboard.live import RED_PIXELS, dashboard, listed, options_of, report, text
from tests.waiting import wait_until

from tasksprint import Executor

pytest.importorskip("uvicorn")
pytestmark = [pytest.mark.skipif(not browser.PATH, reason="Chromium is not installed"), pytest.mark.slow]


def check(number):
    if number == 1_234:
        raise KeyError(number)
    if number % 20 == 0:
        raise ValueError(f"<i>{number}</i>")


def fail(number):
    time.sleep(0.1)
    raise ValueError("<b>always</b>")


def write(number):
    time.sleep(0.5)
    Path("same.txt").write_text(str(number))


class Server:
    def answer(self, number):
        if number % 50 == 49:
            raise LookupError(number)


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))


def run_all(executor, function, count):
    """Run a map to its end, although its first failure ends the iterator."""
    results = executor.map(function, range(count))
    wait_until(lambda: not executor._session.unfinished)
    with pytest.raises((ValueError, FileExistsError)):
        list(results)


def test_each_failed_call_of_a_range_has_its_own_error(tmp_path):
    with Executor(2) as executor, dashboard() as page:
        run_all(executor, check, 2_000)
        page.until(f"{text('.job .number')}.includes('1,899 of 2,000 calls, 101 failed')")
        errors = {row[0]: row[-1].strip() for row in listed(page, "failed")}
        print(len(errors), "failed rows;", listed(page, "keyerror"))
        page.picture(tmp_path / "ranges.png")
        expected = {f"call {number + 1}": f"ValueError: <i>{number}</i>" for number in range(0, 2_000, 20)}
        assert errors == expected | {"call 1235": "KeyError: 1234"}
        assert not page.value(text(".gaps")) and not page.value("document.querySelectorAll('.tasks i').length")
        assert "task" not in page.value("document.querySelector('.tasks').innerText").casefold()


def test_an_actor_with_direct_calls_is_busy_and_its_failures_are_listed(tmp_path):
    with Executor(1) as executor, dashboard() as page:
        server, stop, futures = executor.actor(Server), threading.Event(), []

        def call():
            while not stop.wait(0.004):
                futures.append(server.answer(len(futures)))
                futures[-1].exception()

        (caller := threading.Thread(target=call)).start()
        try:
            wait_until(lambda: len(futures) > 600)
            seen = []
            for _ in range(3):
                time.sleep(1)
                seen.append(page.value(text("#actors small, .job .active, .job .ended")))
            print(seen)
            assert all("busy" in each and "per second" in each and "waiting" not in each for each in seen)
            wait_until(lambda: page.value(f"({RED_PIXELS})(document.querySelector('canvas'))"))
        finally:
            stop.set()
            caller.join()
        assert sum(future.was_direct for future in futures) > len(futures) / 2
        failed = {str(it).partition(" (")[0]: f"LookupError: {it.exception()}" for it in futures if it.exception()}
        page.until(f"{text('.job .number')}.includes(' {len(futures):,} calls, {len(failed)} failed')")
        assert {row[0]: row[-1].strip() for row in listed(page, "failed")} == failed
        print(len(failed), "failures of", len(futures), "calls are listed")
        page.picture(tmp_path / "actor.png")
        assert page.value(text("#legend li")).count("Server.answer") == 1
        page.until(f"{text('#actors small')}.includes('idle')")


def test_a_call_that_fails_because_of_its_files_is_failed(tmp_path, monkeypatch):
    (folder := tmp_path / "project").mkdir()
    monkeypatch.chdir(folder)
    with isolated_cluster(tmp_path, clients=1, slots=2) as cluster, cluster.executor() as executor:
        futures = [executor.submit(write, number) for number in range(2)]
        (refused,) = [future for future in futures if future.exception()]
        with dashboard(*options_of(cluster)) as page:
            page.until(f"{text('.job .number')}.includes('1 of 2 calls, 1 failed')")
            print(rows := listed(page, ""))
            page.picture(tmp_path / "files.png")
            assert [(row[0], row[2]) for row in rows if row[2] != "done"] == [(f"call {refused.number}", "failed")]
            assert len(rows) == 2 and "same.txt" in rows[0][-1]
            wait_until(lambda: page.value(f"({RED_PIXELS})(document.querySelector('canvas'))"))
        with report(executor, tmp_path / "files.html", *options_of(cluster)) as page:
            assert "same.txt" in page.value(text("#failures td")) and "calls that failed" in page.value(text("td"))


def test_the_report_and_the_timeline_of_a_job_whose_calls_all_raised(tmp_path):
    with Executor(2) as executor, dashboard() as live:
        run_all(executor, fail, 40)
        live.until(f"{text('.job .number')}.includes('0 of 40 calls, 40 failed')")
        with report(executor, tmp_path / "failed.html") as page:
            print(shown := page.value("document.body.innerText"))
            assert page.value(text(".big")) in ("0%", "1%") and "40 calls failed" in shown
            assert page.value(text("#failures td")).endswith("|fail|ValueError: <b>always</b>")
            assert not re.search(r"\btasks?\b", shown) and page.value("document.querySelectorAll('b').length") == 0
            assert page.value("""document.querySelectorAll('rect[fill="#c2392f"]').length""") > 120
        wait_until(lambda: live.value(f"({RED_PIXELS})(document.querySelector('canvas'))") > 300)
        live.picture(tmp_path / "red.png")

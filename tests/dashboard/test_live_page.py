"""The dashboard of real clusters in a real Chromium. Each test leaves a screenshot in its temporary directory."""

import colorsys
import os
import time
from contextlib import closing

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.dashboard import browser
from tests.dashboard.live import RED_PIXELS, dashboard, options_of, text
from tests.waiting import wait_until

from tasksprint import Executor

pytest.importorskip("uvicorn")
pytestmark = [pytest.mark.skipif(not browser.PATH, reason="Chromium is not installed"), pytest.mark.slow]


def simulate(number):
    time.sleep(0.02)


def wait_for(path):
    path.with_suffix(".awaited").touch()
    while not os.path.exists(path):
        time.sleep(0.01)


def test_a_long_map_on_a_local_executor(tmp_path, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))
    with Executor(2) as executor, closing(executor.map(simulate, range(50_000))) as results, dashboard() as page:
        next(results)
        shown = page.until(f"{text('.job .number')}.match(/^([0-9,]+) of 50,000 calls.*[|]([0-9.]+) (s|min|h) left/)")
        assert int(shown[1].replace(",", "")) < 25_000 and shown[3] != "s", "the map needs over eight minutes"
        assert page.value("parseFloat(document.querySelector('.bar i').style.width)") < 50
        page.value("document.querySelector('.job > button').click()")
        page.until("document.querySelector('.tasks button')?.click() ?? true")
        assert page.until(f"{text('.tasks td:first-child')}.match(/calls [0-9]+ to [0-9]+/)")
        page.picture(tmp_path / "map.png")


def test_a_call_has_the_same_number_on_the_page(tmp_path, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))
    with Executor(2) as executor, dashboard() as page:
        list(executor.map(abs, range(1_000)))
        future = executor.submit(int, "x")
        assert future.exception() and future.number != future.task
        page.until(f"{text('.job .number')}.includes('1,000 of 1,001 calls, 1 failed')")
        page.value("document.querySelector('.job > button').click(); document.querySelector('.tasks input').focus()")
        page.call("Input.insertText", text=str(future.number))
        assert page.until(text(".tasks tbody tr")).startswith(f"call {future.number}intfailed")
        page.picture(tmp_path / "calls.png")


def test_no_ordinary_task_has_the_colour_of_a_failure(tmp_path, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))
    with Executor(1) as executor, dashboard() as page:
        executor.submit(int).result()
        page.until("document.querySelectorAll('.machine').length")
        for scheme in ("light", "dark"):
            page.scheme(scheme)
            names = ["--bad", *(f"--c{number}" for number in range(8))]
            style = "getComputedStyle(document.documentElement)"
            bad, *others = (hue(page.value(f"{style}.getPropertyValue('{name}')")) for name in names)
            assert min(min(abs(bad - other), 1 - abs(bad - other)) for other in others) > 0.1


def test_no_two_names_in_the_legend_share_a_colour(tmp_path, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))
    with Executor(1) as executor, dashboard() as page:
        for function in (int, str, float, list, dict, set, tuple, bytes, bool, complex):
            executor.submit(function).result()
        page.until(f"{text('#legend li')}.split('|').indexOf('others') === 8")
        dots = page.value("[...document.querySelectorAll('#legend .dot')].map((it) => getComputedStyle(it).background)")
        assert len(dots) == len(set(dots)) == 11, "eight names, the others, failures and transfers"


def hue(colour):
    return colorsys.rgb_to_hls(*bytes.fromhex(colour.strip()[1:]))[0]


@pytest.mark.faults
def test_a_killed_client_stays_with_its_lost_calls(tmp_path):
    with (
        isolated_cluster(tmp_path, clients=2, slots=1) as cluster,
        cluster.executor() as executor,
        dashboard(*options_of(cluster)) as page,
    ):
        future = executor.submit(wait_for, cluster.shared / "go")
        try:
            page.until(f"{text('#legend li')}.includes('wait_for')")  # The caller's code occupies the slot first.
            wait_until((cluster.shared / "go.awaited").exists)
            time.sleep(3)  # The lost run must be long enough to be seen.
            ids = cluster.client_ids()
            (row,) = [row for row in cluster.status()["clients"] if row["ready"]]
            (survivor,) = set(ids.values()) - {row["client"]}
            cluster.kill(row["labels"][0])
            lost = page.until(f"{text('.dead .lost')}.match(/.*ran again.*/)?.[0]")
        finally:
            (cluster.shared / "go").touch()
        assert lost.startswith(f"call {future.number} (wait_for) was interrupted") and lost.endswith(survivor[:6])
        assert page.value(text(".dead .share")).startswith("died at ")
        wait_until(lambda: page.value(f"({RED_PIXELS})(document.querySelector('.dead canvas'))") > 200)
        assert page.value(f"({RED_PIXELS})(document.querySelector('.machine:not(.dead) canvas'))") == 0
        page.picture(tmp_path / "killed.png")

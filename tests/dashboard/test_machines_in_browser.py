"""Killed machines and the share of busy slots, on the page and in the report, in a real Chromium."""

import re
import time
from collections import Counter

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.dashboard import browser
from tests.dashboard.live import dashboard, listed, options_of, report, text
from tests.waiting import wait_until

pytest.importorskip("uvicorn")
pytestmark = [pytest.mark.skipif(not browser.PATH, reason="Chromium is not installed"), pytest.mark.slow]


def note_start(number, path):
    with open(path, "a") as file:
        print(number, file=file)
    time.sleep(1)


def starts(path):
    return Counter(map(int, path.read_text().split() if path.exists() else ()))


def successful_share(page):
    print(page.value(text(".big, li")))
    assert "fewer machines" not in page.value("document.body.innerText")
    return int(page.value(text(".big")).removesuffix("%"))


@pytest.mark.faults
@pytest.mark.parametrize("delay_s", [0.1, 0.3, 0.5, 0.7, 0.85])
def test_the_calls_that_ran_twice_are_named(tmp_path, delay_s):
    with (
        isolated_cluster(tmp_path, clients=2, slots=2) as cluster,
        cluster.executor() as executor,
        dashboard(*options_of(cluster)) as page,
    ):
        path = cluster.shared / "starts"
        results = executor.map(note_start, range(1, 25), [path] * 24)
        wait_until(lambda: len(starts(path)) >= 12)
        time.sleep(delay_s)
        cluster.kill("client-1")
        list(results)
        twice = {number for number, count in starts(path).items() if count > 1}
        page.until(f"{text('.job .number')}.includes('24 of 24')")
        time.sleep(1.5)
        print("ran twice:", twice, "page:", lines := page.value(text(".lost li")).split("|"))
        page.picture(tmp_path / "killed.png")
        named = {int(line.split()[1]) for line in lines}
        assert len(named) == 2 and named <= twice, "a third call runs twice only if the kill precedes a report"
        assert all("(note_start) was interrupted, and ran again on" in line for line in lines)
        listed(page, "")
        assert "It may lack calls of 1 machine that died or left" in page.value(text(".gaps"))


def test_calls_with_two_cores_fill_the_cluster(tmp_path):
    with isolated_cluster(tmp_path, clients=2, slots=2) as cluster, cluster.executor() as executor:
        with dashboard(*options_of(cluster)) as page:
            results = executor.options(cores=2).map(time.sleep, [1] * 16)
            page.until(f"{text('.job .number')}.match(/^[4-9] of 16/)")
            print(shown := page.value(text("#total-slots, .machine .share")))
            page.picture(tmp_path / "cores.png")
            list(results)
            assert min(map(int, re.findall("([0-9]+) %", shown))) >= 90
        with report(executor, tmp_path / "cores.html", *options_of(cluster)) as page:
            assert successful_share(page) >= 65, "on a busy machine, the workers start slowly"


def test_a_machine_that_joins_late_counts_from_then_on(tmp_path):
    with isolated_cluster(tmp_path, clients=1, slots=1) as cluster, cluster.executor() as executor:
        futures = [executor.submit(time.sleep, 0.5) for _ in range(34)]
        futures[13].result()
        cluster.start("late", "client", "--coordinators", cluster.address, "--listen", "127.0.0.1:0", "--slots", "3")
        assert [future.result() for future in futures]
        with report(executor, tmp_path / "late.html", *options_of(cluster)) as page:
            assert successful_share(page) >= 60


@pytest.mark.faults
def test_a_dead_machine_is_not_taken_for_a_spare_one(tmp_path):
    with isolated_cluster(tmp_path, clients=3, slots=1) as cluster, cluster.executor() as executor:
        path = cluster.shared / "starts"
        results = executor.map(note_start, range(9), [path] * 9)
        wait_until(lambda: len(starts(path)) == 9)
        cluster.kill("client-1")
        list(results)
        with report(executor, tmp_path / "dead.html", *options_of(cluster)) as page:
            successful_share(page)
            shown = page.value("document.body.innerText")
            assert "This report is incomplete: 1 client left" in shown
            assert "waiting for a machine that had died" in shown

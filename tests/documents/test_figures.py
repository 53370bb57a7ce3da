"""The measured tables in README.md and docs/benchmarks.md, and the program in bench/ that writes them."""

import re
import shutil
import subprocess
import time
from pathlib import Path

import figures
import pytest
from tables import comparisons, isolation, pages

PROJECT = Path(__file__).resolve().parents[2]
FIGURE = re.compile(r"\d (?:[nµm]?s|[KMG]i?B|%)(?!\w)|\d,\d{3}")
ROWS = [["Workload", "Time"], ["Waiting", "3 s"]]


def blocks(project):
    text = "".join((project / page).read_text() for page in pages.PAGES)
    return {found["name"]: found["text"].strip() for found in pages.BLOCK.finditer(text)}


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Return a copy of the pages in which every block holds an old figure."""
    (tmp_path / "docs").mkdir()
    for page in pages.PAGES:
        shutil.copy(PROJECT / page, tmp_path / page)
    pages.write(tmp_path, dict.fromkeys(blocks(tmp_path), "old"))
    monkeypatch.setattr(figures.psutil, "cpu_percent", lambda interval: 0)
    return tmp_path


def test_each_table_has_one_place_in_the_pages():
    expected = [each for name, table in figures.TABLES.items() for each in (name, *table.excerpts)]
    found = [found["name"] for page in pages.PAGES for found in pages.BLOCK.finditer((PROJECT / page).read_text())]
    assert sorted(found) == sorted([*expected, "caption"])


def test_the_readme_has_figures_only_in_its_table():
    assert not FIGURE.findall(pages.BLOCK.sub("", (PROJECT / "README.md").read_text()))


def test_a_failed_table_loses_its_old_figures_and_stops_no_other(project):
    tables = {
        "calls": figures.Table(lambda run: 1 / 0, 60, excerpts={"headlines": list}),
        "faults": figures.Table(lambda run: ROWS, 60, ("pytest",)),
    }
    assert figures.publish(tables, project, is_quick=False) == ["calls"]
    written = blocks(project)
    assert re.fullmatch(r"This measurement failed on [\d-]+\.", written["calls"])
    assert written["headlines"] == written["calls"]
    assert written["faults"].startswith("| Workload | Time |\n|---|--:|\n| Waiting | 3 s |\n\nMeasured on ")
    assert pytest.__version__ in written["faults"]
    assert written["tasks"] == "old"


def test_a_run_of_all_tables_has_one_caption(project):
    tables = dict.fromkeys(figures.TABLES, figures.Table(lambda run: ROWS, 60, ("pytest",)))
    assert figures.publish(tables, project, is_quick=False) == []
    assert [name for name, text in blocks(project).items() if pytest.__version__ in text] == ["caption"]


def test_a_quick_run_writes_nothing(project):
    assert figures.publish({"faults": figures.Table(lambda run: ROWS, 60)}, project, is_quick=True) == []
    assert set(blocks(project).values()) == {"old"}


def test_a_workload_that_fails_on_one_system_fails_in_one_cell(monkeypatch):
    def python(run, *words):
        found = {row.workload: [0.5] for row in comparisons.CALLS}
        return {name: value for name, value in found.items() if (name, words[2]) != ("round_trip", "pool")}

    monkeypatch.setattr(isolation.Run, "python", python)
    monkeypatch.setattr(comparisons, "installed", lambda package: package != "ray")
    run = isolation.Run(is_quick=False, deadline_s=0)
    header, _, round_trip, *_ = comparisons.headlines(comparisons.calls(run))
    assert header[1:] == ["`Executor()`", "Process pool", "Ray", "Dask distributed"]
    assert round_trip[1:] == ["0.50 s", "failed", "not installed", "0.50 s"]
    assert len(run.problems) == 2


def test_a_command_that_fails_keeps_the_figures_that_it_has_printed():
    if not shutil.which("ip") or subprocess.run(["sh", "-c", "unshare -rnpf --mount-proc true"]).returncode:
        pytest.skip("namespaces are not available")
    run = isolation.Run(is_quick=False, deadline_s=time.monotonic() + 60)
    assert run.python("-c", "print('{\"first\": [1]}'); raise SystemExit('broken')") == {"first": [1]}
    run.deadline_s = time.monotonic() + 0.2
    assert run.python("-c", "import time; time.sleep(600)") == {}
    assert "broken" in run.problems[0] and len(run.problems) == 2


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0, "0 ms"), (0.000123, "0.12 ms"), (0.00996, "10 ms"), (0.0996, "0.10 s"), (1.26, "1.3 s"), (123.4, "123 s")],
)
def test_durations_have_two_significant_digits(seconds, text):
    assert pages.duration(seconds) == text

"""A worker and its programs get the script's time zone, whatever zone files their machine has."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from tasksprint.worker import time_zone

ZONES = Path(time_zone.ZONES)
pytestmark = pytest.mark.skipif(not (ZONES / "Europe/Berlin").exists(), reason="this machine has no zone files")
MOMENTS_S = 1_700_000_000, 1_690_000_000, 299_000_000  # Winter, summer, and a summer before today's rules.


@pytest.fixture(autouse=True)
def _restored(monkeypatch):
    for name in ("TZ", "TZDIR"):
        monkeypatch.setenv(name, "")
        monkeypatch.delenv(name)
    yield
    monkeypatch.undo()
    time.tzset()


def offsets_h():
    return [time.localtime(each).tm_gmtoff / 3600 for each in MOMENTS_S]


def of_script(source, tmp_path, monkeypatch):
    if source in ("link", "copy"):
        (os.symlink if source == "link" else shutil.copy)(ZONES / "Europe/Berlin", tmp_path / "localtime")
        with monkeypatch.context() as patch:
            patch.setattr(time_zone, "LOCAL_FILE", str(tmp_path / "localtime"))
            return time_zone.describe(None)
    return time_zone.describe(source)


@pytest.mark.parametrize("source", ["Europe/Berlin", ":Europe/Berlin", "link", "copy"])
@pytest.mark.parametrize("machine", ["same", "none", "outdated"])
def test_the_zone_of_a_file_arrives(tmp_path, monkeypatch, source, machine):
    zone = of_script(source, tmp_path, monkeypatch)
    os.environ["TZ"] = "JST-9"
    if machine != "same":
        os.environ["TZDIR"] = str(tmp_path / "zones")
    for name in ("Europe/Berlin", "Europe/Other", "Asia/Other") if machine == "outdated" else ():
        (tmp_path / "zones" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ZONES / "Asia/Tokyo", tmp_path / "zones" / name)
    time_zone.apply(zone, str(tmp_path))
    assert offsets_h() == [1, 2, 1]
    assert subprocess.check_output(["date", "+%Z"], text=True) in ("CET\n", "CEST\n")
    for name in ("Europe/Other", "Asia/Other") if machine == "outdated" else ():
        assert subprocess.check_output(["date", "+%Z"], text=True, env=os.environ | {"TZ": name}) == "JST\n"


@pytest.mark.parametrize(("variable", "offset_h"), [("EST5", -5), ("", 0), (None, 0)])
def test_a_rule_arrives_and_no_zone_means_utc(tmp_path, monkeypatch, variable, offset_h):
    monkeypatch.setattr(time_zone, "LOCAL_FILE", str(tmp_path / "missing"))
    zone = time_zone.describe(variable)
    os.environ["TZ"] = "JST-9"
    time_zone.apply(zone, str(tmp_path))
    assert offsets_h() == [offset_h] * 3


def test_a_machine_with_the_scripts_zone_stays_as_it_is(tmp_path, monkeypatch):
    monkeypatch.setattr(time_zone, "LOCAL_FILE", str(ZONES / "Europe/Berlin"))
    time_zone.apply(time_zone.describe(None), str(tmp_path))
    assert "TZ" not in os.environ and not any(tmp_path.iterdir())

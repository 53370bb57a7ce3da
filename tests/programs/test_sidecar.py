"""The helper process that cleans up after its parent."""

import psutil
from tests.waiting import wait_until

from tasksprint.programs import sidecar


def test_a_helper_that_outlasts_its_closing_is_reaped_without_a_warning(tmp_path, monkeypatch):
    monkeypatch.setattr(sidecar, "CLOSE_S", 0)
    script = f"until [ -e {tmp_path}/gate ]; do sleep 0.01; done"
    helper = sidecar.Sidecar(["/bin/sh", "-c", script], list)
    helper.send("start")
    process = psutil.Process(helper.process.pid)
    has_ended = helper.close()
    (tmp_path / "gate").touch()
    assert not has_ended
    wait_until(lambda: not process.is_running(), "it has remained a zombie")

"""Warnings and log records point at the user's line, and a cause is shown once."""

import subprocess
import sys

import pytest

SCRIPT = """import json, logging, threading
from tasksprint.basics import user_warnings
user_warnings.warn_user("direct")
user_warnings.warn_user("direct")
json.loads("1", parse_int=user_warnings.warn_user)
def work():
    user_warnings.warn_user("behind")
    logging.getLogger("tasksprint").warning("%s%%", 5)
thread = threading.Thread(target=user_warnings.for_this_line(work))
thread.start(), thread.join()
user_warnings.tell_user("routine")
logging.basicConfig(format="%(filename)s %(lineno)s %(message)s")
user_warnings.tell_user("hidden")
logging.getLogger("tasksprint").warning("configured")
"""


@pytest.mark.warns
def test_each_message_names_the_line_of_the_script(tmp_path):
    (tmp_path / "scan.py").write_text(SCRIPT)
    printed = subprocess.run([sys.executable, tmp_path / "scan.py"], capture_output=True, text=True, check=True).stderr
    assert [line.removeprefix(f"{tmp_path}/") for line in printed.splitlines() if not line.startswith(" ")] == [
        "scan.py:3: RuntimeWarning: direct",
        "scan.py:5: RuntimeWarning: 1",
        "scan.py:9: RuntimeWarning: behind",
        "scan.py:9: warning: 5%",
        "tasksprint: routine",
        "scan.py 14 configured",
    ]

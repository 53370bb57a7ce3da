"""Tests of the event loops for background threads."""

import subprocess
import sys

SIZE = 1 << 20  # This is more than a pipe holds.
SCRIPT = f"""
import os, threading
from tasksprint.transport.background_loop import new_background_loop

closing = threading.Thread(target=new_background_loop().close)
reading, writing = os.pipe()
with open(reading, "rb") as source:
    # The kernel releases a closed loop after a delay, and the write must still be blocked then.
    reader = threading.Timer(0.3, source.read)
    reader.start()
    closing.start()
    print(os.write(writing, bytes({SIZE})))
    os.close(writing)
    reader.join()
"""


def test_closing_the_loop_does_not_cut_a_blocked_write_short():
    # The script has a process of its own, because the loops that earlier tests have closed would interrupt this one.
    done = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == f"{SIZE}\n", done.stderr

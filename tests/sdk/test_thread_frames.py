"""Listing the frames of all threads must not deadlock."""

import subprocess
import sys

# Freeing a `threading.local` takes the lock that `sys._current_frames` holds.
SCRIPT = """
import faulthandler, gc, threading
from tasksprint.sdk.thread_frames import current_frames
faulthandler.dump_traceback_later(60, exit=True)
def litter():
    cycle = [threading.local()]
    cycle.append(cycle)
gc.set_threshold(1)
for _ in range(1_000):
    litter()
    assert threading.get_ident() in current_frames()
print(gc.isenabled(), gc.disable(), len(current_frames()), gc.isenabled())
"""


def test_a_collection_cannot_cause_a_deadlock_and_the_collector_stays_as_it_was():
    assert subprocess.check_output([sys.executable, "-c", SCRIPT], text=True) == "True None 1 False\n"

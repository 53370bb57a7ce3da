"""What a simulated script and its calls use to mark events. Workers import this module, so it does not use pytest."""

import re
import time

from tasksprint.sim.lockstep import puppet


def event(name):
    """Record an event. If faults are planned for it, they happen before this function returns."""
    puppet.simulator.send("event", str(name))
    time.sleep(0.001)  # The simulator gets the request once this process waits.


def machine():
    """Return the name of the client on which this call runs."""
    return re.findall(r"client-\d", puppet.simulator.folder)[-1]

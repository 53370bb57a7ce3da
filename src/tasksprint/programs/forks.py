"""Keeps a script from forking while one of our threads starts a process or tries a port.

`subprocess.Popen` waits for the end of a pipe that the new process closes. A fork that is made meanwhile, as by
`multiprocessing.Manager()`, would inherit that pipe, and `Popen` would wait until the fork exits. It would
also keep listening on a port that is meant for a daemon.
"""

import os
import threading

postponed = threading.RLock()  # Hold it around `subprocess.Popen`, and while such a port is open.
os.register_at_fork(before=postponed.acquire, after_in_parent=postponed.release, after_in_child=postponed.release)

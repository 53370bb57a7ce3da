"""Keeps a script from forking while one of our threads starts a process.

`subprocess.Popen` waits for the end of a pipe that the new process closes. A fork that is made meanwhile, as by
`multiprocessing.Manager()`, would inherit that pipe, and `Popen` would wait until the fork exits.
"""

import os
import threading

postponed = threading.RLock()  # Hold it around `subprocess.Popen`.
os.register_at_fork(before=postponed.acquire, after_in_parent=postponed.release, after_in_child=postponed.release)

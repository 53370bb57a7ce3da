"""A coordinator or a client on a virtual host, with its own disk and log."""

import contextlib
import signal
import sys
import time

import psutil


class Daemon:
    def __init__(self, role, host, disk, log, options):
        self.role, self.host, self.disk, self.log, self.options = role, host, disk, log, options
        self.name = log.stem
        self.home = disk.path / "tasksprint"  # Its TASKSPRINT_HOME, as this process sees it.
        self.data = self.home / role
        self._shell = None  # The process that waits for the daemon. It is None while the daemon is meant to be down.

    def start(self, token=""):
        """Start the daemon unless it is running. It needs a token only if its disk is new."""
        if self._shell:
            return
        with open(self.log, "a") as log:
            print(f"--- started at {time.monotonic():.1f}", file=log)
        home = f"TASKSPRINT_HOME={self.disk.mount_point / self.home.name}"
        words = [self.role, *self.options, *(["--join", token] if token else [])]
        command = ["env", home, "setsid", sys.executable, "-m", "tasksprint", *words]
        # The shell keeps the daemon's signals from `nsenter`, which would suspend itself along with its child.
        self._shell = self.host.spawn("sh", "-c", '("$@") >> "$0" 2>&1; exit', str(self.log), *command)
        while self.exit_code() is None and not self.process():
            time.sleep(0.01)

    def process(self):
        """Return the daemon's process, or None if it is not running."""
        with contextlib.suppress(psutil.NoSuchProcess):
            for shell in psutil.Process(self._shell.pid).children() if self._shell else ():
                return next(iter(shell.children()), None)
        return None

    def exit_code(self):
        """Return the exit code if the daemon has ended without `kill`, or else None."""
        return self._shell.poll() if self._shell else None

    def signal(self, number):
        with contextlib.suppress(psutil.NoSuchProcess):
            if process := self.process():
                process.send_signal(number)

    def kill(self):
        """Kill the daemon if it is still running, and note that it is meant to be down."""
        if self._shell:
            self.signal(signal.SIGKILL)
            self._shell.wait()
            self._shell = None

    def kill_with_programs(self):
        """Kill the daemon and its descendants, so that nothing writes to its disk any more."""
        self.signal(signal.SIGSTOP)  # It must not start further programs.
        programs = process.children(recursive=True) if (process := self.process()) else []
        for program in programs:
            with contextlib.suppress(psutil.NoSuchProcess):
                program.kill()
        self.kill()

    def memory_mib(self):
        with contextlib.suppress(psutil.NoSuchProcess):
            if process := self.process():
                return process.memory_info().rss >> 20
        return 0

"""The Executors of one process share a record, count equal calls together, and have one report."""

import atexit
import os
import sys
import threading
from collections import Counter
from dataclasses import replace
from pathlib import Path

from tasksprint.executor.resume.changes import Changes
from tasksprint.executor.resume.outputs import Outputs
from tasksprint.executor.resume.record import Record
from tasksprint.executor.resume.report import ResumeReport


class Run:
    """One run of a script on one directory. It outlasts its Executors, so that a later one counts on."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._users, self._cell = folder, 0, _cell()
        self.record: Record
        self._begin()

    def _begin(self) -> None:
        self._counts: dict[bytes, int] = {}
        self.outputs, self.changes = Outputs(lambda: self.record), Changes(lambda: self.record)
        self.report, self._shown = ResumeReport(), (0, 0)
        self.has_found_record: bool | None = None

    def count(self, digest: bytes) -> int:
        """Count a call, and return the number of equal ones before it."""
        with _lock:
            before = self._counts.get(digest, 0)
            self._counts[digest] = before + 1
        return before

    def enter(self) -> bool:
        """Open the record unless another Executor has, and return whether this one has."""
        with _lock:
            if not self._users:
                self.record = Record(self._folder)
            self._users += 1
            self.follow_cell()
            return self._users == 1

    def follow_cell(self) -> None:
        """Begin anew if this is another cell of a notebook."""
        with _lock:
            if self._cell != (cell := _cell()):
                self._cell = cell
                self._begin()
            if self.has_found_record is None:
                self.has_found_record = not self.record.is_empty()

    def leave(self) -> None:
        with _lock:
            self._users -= 1
            if not self._users:
                self.record.close()

    def show(self) -> None:
        """Print the report, unless the record was empty or no call has been looked up since the last time."""
        with _lock:
            shown, self._shown = self._shown, (self.report.skipped, self.report.ran)
            is_due = self.has_found_record and shown != self._shown
        if is_due and sys.stderr is not None and not sys.stderr.closed:
            print(f"tasksprint: {self.present_report()}", file=sys.stderr)

    def present_report(self) -> ResumeReport:
        return replace(it := self.report, reasons=Counter(dict(it.reasons)), appended=set(it.appended))


def resume_report(directory: str | os.PathLike[str]) -> ResumeReport:
    """Return what this run has done so far with the record in `directory`, which it has passed as `resume=`.

    Raises:
        ValueError: No Executor of this process has used the directory.
    """
    if (run := runs.get(Path(directory).resolve())) is None:
        raise ValueError(f"this process has not used resume={os.fspath(directory)!r}: ask in the script that does")
    return run.present_report()


def run_on(folder: str | os.PathLike[str]) -> Run:
    with _lock:
        path = Path(folder).resolve()
        return runs.get(path) or runs.setdefault(path, Run(path))


def is_interactive() -> bool:
    return _cell() is not None


def _cell() -> object:
    """Return what tells the runs of one process apart. In an interactive session, each input is a run."""
    shell = getattr(sys.modules.get("IPython"), "get_ipython", lambda: None)()
    return shell.execution_count if shell is not None else object() if hasattr(sys, "ps1") else None


@atexit.register
def _show_all() -> None:
    for run in list(runs.values()):
        run.show()


_lock, runs = threading.RLock(), dict[Path, Run]()
os.register_at_fork(after_in_child=runs.clear)

"""The context of the task that a node is running: its seed, directory, progress, checkpoints, log and result."""

import json
import os
import time
from _thread import RLock
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NoReturn

from tasksprint.limits import LINE_BYTES, MIB
from tasksprint.sdk import machine_faults, restarting, seeding, streams
from tasksprint.sdk.files import File, SummedFile
from tasksprint.sdk.plain import NotPlain, dumps

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from pathlib import Path
    from random import Random

    from tasksprint.sdk.inbox import Inbox

PROGRESS_S = 0.1  # The minimum interval between two progress messages, in seconds.
LOG_CHARS = 1 << 16  # The maximum number of characters in one log message.


class TaskContext:
    """The state of the running task, which implements the properties and methods of `Node`."""

    def __init__(self, inbox: Inbox, writer: int) -> None:
        self._inbox = inbox
        self._writer = writer
        self._random: Random | None = None
        self._random_is_seeded = False
        self._path = ""
        self._folder_made = False
        self._progress_at = 0.0
        self.seed = 0
        self.tries = 0
        self.is_rerun = False  # Whether the task recomputes a lost result.
        self.read = 0
        self.unfit = ""
        self.declined = ""  # The reason why the task should wait for another machine, if its job lets it.
        self.disk_fault = ""  # The error with which the client's disk has failed this task, or "".
        # The text of an exception that the task caught and returns as part of its result, or "". The client writes this
        # text to the task log.
        self.raised = ""
        self.calls, self.raised_calls = 1, 0  # How many of an Executor's calls the task has run, and how many raised.
        self.took_us = 0  # See `node_protocol.Done`.
        self.open_range: object = None  # The latest task and attempt that is a range, whose calls have their own seeds.
        self.cacheable = True
        self.variables = b""  # See `node_protocol.Done`.
        self.restored: Any = None
        self.number = 0  # This node's index among the nodes of its client.
        # The time in milliseconds that the client should allow for `at_exit` to run when the node exits.
        self.exit_ms = 0
        self.at_exit: Callable[[], None] = lambda: None
        self.carried: Any = None  # The data that this process passed to `restart` before it restarted.
        self._run: dict[str, Any] = {}
        self._checkpoints = 0
        self._unsent = b""  # What precedes the next message.
        self._send_lock, self._keeps_seed = RLock(), False
        self._seeders = seeding.watch(lambda: self.seed)

    def begin(self, run: dict[str, Any]) -> None:
        """Reset the state and seed the random generators for the task in a `run` message."""
        self.unfit, self.disk_fault, self.raised, self.cacheable = "", "", "", True
        self.calls, self.raised_calls, self.took_us, self.declined, self.variables = 1, 0, 0, "", b""
        if "seed" not in run or "folder" not in run:
            raise ValueError(f"the `run` message has no {'folder' if 'seed' in run else 'seed'}")
        self._run, self._path = run, run["folder"]
        self._folder_made = self._random_is_seeded = False
        self.tries, self.is_rerun, self.read = run.get("tries", 0), "rerun" in run, 0
        last = run.get("checkpoint")
        self.restored = None if last is None else last["value"] if "value" in last else File(last["$file"])
        if not (self._keeps_seed or self.open_range == self._inbox.current):
            self._seed(int(run["seed"], 16))

    def note_error(self, error: BaseException) -> None:
        """Decline the task if `machine_faults.UnfitForNow` has led to this exception."""
        if reason := machine_faults.reason_to_wait(error):
            self.unfit, self.declined = self.unfit or reason, reason

    @property
    def task(self) -> int:
        return self._inbox.current[0]

    def restart(self, environment: Mapping[str, str], carried: Any) -> None:
        """Replace this process by a new interpreter with the given environment, and run the current task again there.

        `carried` is JSON data for the new process. This method returns only in the debugger, which does not restart.
        """
        self.at_exit()
        state = {"inbox": self._inbox.saved(self._run), "number": self.number, "carried": carried}
        restarting.restart(environment, state)

    def retire(self) -> NoReturn:
        """Have the client kill this process, and run the current task in one with a new process id and number."""
        self.send('{"type":"retires"}\n')
        while not self._inbox.over:
            self._inbox.wait()
        os._exit(0)

    @contextmanager
    def waiting(self) -> Iterator[bool]:
        """Ask to give up the slot for the block, so that other tasks can run. Yield whether the client agrees."""
        inbox = self._inbox
        inbox.answers.clear()
        self.end_range()
        self.send('{"type":"waits","gives_up":true}\n')
        while not (inbox.answers or inbox.over):
            inbox.wait()
        may_wait = any(inbox.answers)
        try:
            yield may_wait
        finally:
            if may_wait:
                self.send('{"type":"waits","gives_up":false}\n')

    @contextmanager
    def seeded(self, seed: int) -> Iterator[None]:
        """Seed all random generators with `seed` inside the block, and restore their previous states afterwards."""
        before, restore_states = self.seed, seeding.save_states()
        self._seed(seed)
        try:
            yield
        finally:
            self._seed(before)  # This also reseeds modules that were imported inside the block.
            restore_states()

    def _seed(self, seed: int) -> None:
        self.seed, seeding.users_seeds.of_task = seed, frozenset()
        for source in self._seeders:
            source(seed)

    def share_with_thread(self) -> None:
        """Prepare for a thread that outlives this task, by letting later tasks keep its seed."""
        self._keeps_seed = True

    def send(self, text: str) -> None:
        with self._send_lock:
            unsent, self._unsent = self._unsent, b""
            streams.write(self._writer, unsent + text.encode())

    def answer(self, outcome: bytes, count: int, *, is_last: bool) -> None:
        """Send the outcome of a range's call, after which the run has answered `count`. The last goes with `done`."""
        self._run["args"]["answered"] = count  # For `restart`.
        line = b"\1%b\n" % outcome.replace(b"\xf7", b"\xf7e").replace(
            b"\n", b"\xf7n"
        )  # See `node_protocol.answers_in`.
        with self._send_lock:
            if is_last:
                self._unsent = line
            else:
                streams.write(self._writer, line)

    def may_start_call(self) -> bool:
        """Return whether the running range may start another call."""
        inbox, self.open_range = self._inbox, self._inbox.current
        inbox.poll()
        return inbox.cut != inbox.current and not inbox.over

    @property
    def has_ended_range(self) -> bool:
        return self._inbox.cut == self._inbox.current

    def end_range(self) -> None:
        """If the task is a range, make the running call its last."""
        self._inbox.cut = self._inbox.current

    def random(self) -> Random:
        if self._random is None:
            from random import Random

            self._random = Random(0)
        if not self._random_is_seeded:
            self._random.seed(self.seed)
            self._random_is_seeded = True
        return self._random

    def folder(self) -> Path:
        from pathlib import Path

        if not self._folder_made:
            os.makedirs(self._path, exist_ok=True)
            self._folder_made = True
        return Path(self._path)

    @property
    def folder_path(self) -> str:
        """The path of the task's directory, which may not exist yet."""
        return self._path

    @property
    def supplied(self) -> str:
        """What a later script has supplied to the stored calls of its Executor, or ""."""
        return str(self._run.get("supplied", ""))

    @property
    def is_home(self) -> bool:
        """Legacy: whether this client has shared the directory of the task's script under release 0.7."""
        return "home" in self._run

    @property
    def job_folder(self) -> str:
        """The directory on the client's disk that holds the job's task directories and its working directory."""
        return os.path.dirname(os.path.dirname(self._path))

    @contextmanager
    def using_disk(self, action: str) -> Iterator[None]:
        """Blame the client's disk for the task if the block raises a disk error, even if that error is caught."""
        try:
            yield
        except OSError as error:
            if machine_faults.is_disk_error(error):
                self.disk_fault = f"cannot {action}: {error}"
            raise

    def is_cancelled(self) -> bool:
        self._inbox.poll()
        return self._inbox.current in self._inbox.cancelled

    def progress(self, fraction: float | None, read: int) -> None:
        self.read += read
        now = time.monotonic()
        if now - self._progress_at < PROGRESS_S:
            return
        self._progress_at = now
        share = "" if fraction is None else f'"fraction":{dumps(float(fraction))},'
        self.send(f'{{"type":"progress","task":{self._inbox.current[0]},{share}"read":{self.read}}}\n')

    def report(self, number: int, text: str) -> None:
        self.end_range()
        self.send(f'{{"type":"progress","task":{self.task},"call_report":[{number},{json.dumps(text)}]}}\n')

    def checkpoint(self, state: Any) -> None:
        if isinstance(state, File):
            name = self._relative_path("checkpoint", os.fspath(state))
            # The client picks the file up later, so give it a unique name. The task can then reuse the original name.
            self._checkpoints += 1
            os.replace(os.path.join(self._path, name), os.path.join(self._path, f".checkpoint-{self._checkpoints}"))
            content = f'"$file":".checkpoint-{self._checkpoints}"'
        else:
            content = f'"value":{_piece_text("checkpoint", state)}'
        line = f'{{"type":"checkpoint","task":{self._inbox.current[0]},{content}}}\n'
        if len(line) * 4 > LINE_BYTES and len(line.encode()) > LINE_BYTES:
            raise ValueError(f"the checkpoint takes more than {LINE_BYTES // MIB} MiB as JSON: pass a File instead")
        self.end_range()
        self.send(line)

    def log(self, text: str) -> None:
        task = self._inbox.current[0]
        for start in range(0, len(text) or 1, LOG_CHARS):
            line = json.dumps(escape_surrogates(text[start : start + LOG_CHARS]))
            about = f'"task":{task},' if task else ""
            self.send(f'{{"type":"log",{about}"text":{line}}}\n')

    def pieces(self, result: Any) -> str:
        """Validate a task's return value, and return it as JSON text."""
        if result is None:
            return "{}"
        if not isinstance(result, dict):
            raise TypeError(f"a task must return a dict of pieces, {{key: value or File}}, not {type(result).__name__}")
        for key, value in result.items():
            if not isinstance(key, str) or not key:
                raise TypeError(f"the key of a piece must be a non-empty string, not {key!r}")
            if isinstance(value, File) or (isinstance(value, dict) and "$file" in value):
                return self._with_files(result)
        try:
            return dumps(result)
        except NotPlain:
            for key, value in result.items():
                _piece_text(key, value)
            raise

    def _with_files(self, result: dict[str, Any]) -> str:
        parts = (f"{dumps(key)}:{self._piece(key, value)}" for key, value in result.items())
        return f"{{{','.join(parts)}}}"

    def _piece(self, key: str, value: Any) -> str:
        if isinstance(value, SummedFile):
            return f'{{"$file":{dumps(os.fspath(value))},"checksum":"{value.checksum.hex()}"}}'
        if isinstance(value, File):
            return f'{{"$file":{dumps(self._relative_path(key, os.fspath(value)))}}}'
        if isinstance(value, dict) and "$file" in value:
            raise TypeError(f'the piece {key!r} has the key "$file", which is reserved for files: return a File')
        return _piece_text(key, value)

    def _relative_path(self, key: str, path: str) -> str:
        """Return the file's path relative to the task's directory, after checking that it exists there."""
        whole = os.path.normpath(os.path.join(self._path, path))
        if not whole.startswith(self._path.rstrip("/") + "/"):
            raise ValueError(f"the piece {key!r} is the file {path}, which is outside self.folder: write it there")
        if not os.path.isfile(whole):
            raise FileNotFoundError(f"the piece {key!r} is the file {path}, which does not exist")
        return whole[len(self._path.rstrip("/")) + 1 :]


def _piece_text(key: str, value: Any) -> str:
    try:
        return dumps(value)
    except NotPlain as error:
        raise NotPlain(f"the piece {key!r}: {error}") from None


def escape_surrogates(text: str) -> str:
    """Escape lone surrogates, which come from file names that are not UTF-8, so that the text can be sent as JSON."""
    return text if text.isascii() else text.encode("utf-8", "backslashreplace").decode()

"""The workloads of a named and an unnamed Executor: calls, maps, large results, actors and side effects."""

import threading
import time
from concurrent.futures import BrokenExecutor, Future
from functools import partial

from tests.soak import calls
from tests.soak.history import EFFECTS

from tasksprint import CallFailed, Executor

NAME = "soak"
PADDING_BYTES = {"small": 0, "large": 200_000}  # A small actor is saved in the log, and a large one on clients.
READS_PER_VALUE = 30
NAMED_CHAINS = range(0, 200, 5)  # A named Executor keeps every result that it has fetched, which would fill the disks.


class ExecutorWorkloads:
    def __init__(self, recorder, folder, digest_with_table):
        self.recorder, self.folder, self.digest_with_table = recorder, folder, digest_with_table
        self._opening, self._opened_s = threading.Lock(), 0.0
        self.named = self.unnamed = None
        self._stored = None, None  # The Executor and number of the stored value, and its future.
        self._open(time.monotonic())

    def steps(self):
        """Return each workload's function, and the pause between its turns in seconds."""
        appenders = [(partial(self.append, kind), 0.3) for kind in PADDING_BYTES]
        others = [(self.submit, 0.3), (self.map, 1), (self.range, 1), (self.chain, 2), (self.stored, 1)]
        return [*appenders, *others, (self.effect, 0.1)]

    def submit(self, turn):
        def outcome():
            futures = [self.named.submit(calls.slow_mix, number) for number in range(turn * 4, turn * 4 + 4)]
            return [future.result() for future in futures]

        self._record("submit", [turn * 4, turn * 4 + 4], outcome)

    def map(self, turn):
        bounds = [turn * 12, turn * 12 + 12]
        self._record("map", bounds, lambda: list(self.named.map(calls.slow_mix, range(*bounds))))

    def range(self, turn):
        """Map over items that are short enough to be sent in ranges."""
        bounds = [turn * 300, turn * 300 + 300]
        self._record("range", bounds, lambda: list(self.unnamed.map(calls.mix, range(*bounds))))

    def chain(self, turn):
        """Pass large results from call to call, and fetch only the last."""

        def outcome():
            value, executor = b"", self.named if turn in NAMED_CHAINS else self.unnamed
            for step in range(3):
                value = executor.options(fetch=step == 2).submit(calls.grow, value, turn * 10 + step)
            return calls.digest(value.result())

        self._record("chain", turn, outcome)

    def stored(self, turn):
        """Read a result again and again while it stays on a client's disk, where faults have time to reach it."""
        number = turn // READS_PER_VALUE

        def outcome():
            executor = self.unnamed
            if self._stored[0] != (executor, number):
                self._stored = (executor, number), executor.options(fetch=False).submit(calls.grow, b"", number)
            return executor.submit(self.digest_with_table, self._stored[1]).result()

        self._record("stored", number, outcome)

    def append(self, kind, turn):
        self._pipeline(kind, range(turn * 3, turn * 3 + 3), self.actors[kind].append)

    def effect(self, turn):
        def send(number):
            exclusive = self.named.options(side_effects=True, limit=("effect", 1))
            return exclusive.submit(calls.effect, str(self.folder / EFFECTS), number)

        self._pipeline("effect", (turn * 2, turn * 2 + 1), send)

    def finish(self):
        """Read the actors through a second Executor of the same name."""
        self.unnamed.shutdown()
        self.named.shutdown()
        with Executor("login", name=NAME) as second:
            for kind in PADDING_BYTES:
                operation = self.recorder.begin(f"{kind} read", None)
                self.recorder.end(operation, lambda kind=kind: second.get_actor(kind).read().result())
            second.end()

    def _record(self, kind, argument, outcome):
        self._end(self.recorder.begin(kind, argument), outcome)

    def _pipeline(self, kind, numbers, send):
        """Send a call for each number, and only then wait for them."""
        sent = []
        for number in numbers:
            operation = self.recorder.begin(kind, number)
            try:
                future = send(number)
            except Exception as error:
                future = Future()
                future.set_exception(error)
            sent.append((operation, future))
        for operation, future in sent:
            self._end(operation, future.result)

    def _end(self, operation, outcome):
        error = self.recorder.end(operation, outcome)
        if isinstance(error, BrokenExecutor) and not isinstance(error, CallFailed):
            self._open(operation["began"])

    def _open(self, broken_s):
        """Open the Executors. A broken one is an anomaly, but the script continues with new ones, as a user would."""
        with self._opening:
            while self._opened_s < broken_s:
                try:
                    for old in filter(None, (self.named, self.unnamed)):
                        old.shutdown(wait=False)
                    self.named, self.unnamed = Executor("login", name=NAME), Executor("login")
                    create = self.named.options(cores=0).named_actor
                    self.actors = {kind: create(kind, calls.Appender, size) for kind, size in PADDING_BYTES.items()}
                    self._opened_s = time.monotonic()
                except BrokenExecutor as error:
                    print(f"{time.monotonic():.1f} cannot open an Executor yet: {error}", flush=True)

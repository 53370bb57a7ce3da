"""Stands in for a local cluster with one slot: it passes an Executor's tasks to a real node, one at a time.

This file runs in the script's process. Whatever needs more of a cluster, such as a retry, breaks the Executor with an
error that names the marker `real_cluster`.
"""

import asyncio
import itertools
import shutil
import socket
import sys
import tempfile
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from tasksprint.basics import codec
from tasksprint.executor.runtime import backends, job
from tasksprint.limits import LINE_BYTES
from tasksprint.programs.inherited import clean_environment
from tasksprint.sdk import inheritance
from tasksprint.submitter.account_sender import AccountSender
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.errors import ClusterError
from tasksprint.wire import node_protocol as protocol
from tasksprint.wire import ranges
from tasksprint.wire.call_output import NEWS, Entry
from tasksprint.wire.channel import Pushed
from tasksprint.wire.results import Piece
from tasksprint.worker.lifecycle import EXIT_MS

ADVICE = "which needs a real cluster: mark the test `pytest.mark.real_cluster`"
IDLE_S = 0.02


def install(fork):
    """Give this process's Executors a `PipedJob` where they can use one. `fork` starts a node."""
    open_cluster, open_job, channels = backends.LocalBackend.open, CallerJob.open, job.ClientChannels

    @asynccontextmanager
    async def without_cluster(backend):
        with tempfile.TemporaryDirectory(prefix="tasksprint-") as folder:
            piped = PipedJob(fork, backend, folder)
            yield backends.OpenBackend(piped, piped.given, is_local=True)

    def open_backend(backend):
        is_simple = backend.slots == backend.coordinators == 1 and backend.is_temporary
        return without_cluster(backend) if is_simple else open_cluster(backend)

    async def open_any_job(connection, spec, *arguments, **options):
        if isinstance(connection, PipedJob):
            return connection.begin(spec)
        return await open_job(connection, spec, *arguments, **options)

    def any_channels(thread, clients, identity, job_id):
        return identity if isinstance(identity, PipedChannel) else channels(thread, clients, identity, job_id)

    backends.LocalBackend.open, CallerJob.open, job.ClientChannels = open_backend, open_any_job, any_channels


class Node:
    """A node's process, and the two streams of its protocol."""

    @classmethod
    async def start(cls, fork, backend, folder, number):
        node, (ours, theirs) = cls(), socket.socketpair()
        environment = clean_environment(dict.fromkeys(inheritance.THREADS, "1") | backend._environment)
        command = [sys.executable, *environment[inheritance.OPTIONS].split(), *backends.NODE[1:]]
        node.log = folder.with_name("log")
        with theirs, node.log.open("ab") as log:
            inherited = dict(zip(inheritance.descriptors(environment), backend.nodes.descriptors, strict=True))
            streams = {0: theirs.fileno(), 1: theirs.fileno(), 2: log.fileno()}
            node._link = fork(command, folder, environment, streams | inherited)
        node._link.setblocking(False)
        node._reader, node._writer = await asyncio.open_unix_connection(sock=ours, limit=LINE_BYTES)
        node._writer.write(protocol.hello("piped", str(folder), number, number))
        return node

    async def run(self, line, answers):
        """Return the outcome of a task, or None if the node retires instead. A batch's answers go to the list."""
        self._writer.write(line)
        while answer := await self._reader.readline():
            if answer[0] == protocol.ANSWER:
                answers += protocol.answers_in([answer[:-1]])
                continue
            message = protocol.decode(answer)
            if isinstance(message, protocol.Done | protocol.Failed):
                return message
            if isinstance(message, protocol.Retires):
                return None
        raise ClusterError(f"the node has crashed, {ADVICE}\n{self.log.read_text()}")

    async def finish(self):
        self._writer.write(protocol.bye())
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.get_running_loop().sock_recv(self._link, 1), EXIT_MS / 1000)

    def kill(self):
        self._link.close()
        self._writer.close()


class PipedChannel:
    """What the Executor uses of `ClientChannels`."""

    unacknowledged = ()

    def __init__(self):
        self.messages = asyncio.Queue()

    def send(self, client, message):
        self.messages.put_nowait(message)

    def push(self, task, news):
        self.receivers[Pushed]("piped", Pushed(0, [Entry(task, 1, NEWS, ranges.encode_news(news))]))

    async def next_batch(self, task):
        with suppress(TimeoutError):
            async with asyncio.timeout(IDLE_S):
                while (message := await self.messages.get()).task != task:
                    pass
                return message if isinstance(message, ranges.RangeCalls) and message.count else None
        return None

    async def catch_up(self, *_):
        return True

    async def all_clients(self, **_):
        return []

    def follow(self, **_):
        pass

    flush = close = want_reports = follow


class PipedJob:
    """What the Executor uses of `CallerJob`, of its `results` and of its connection."""

    job_id, has_history, has_new_rules, running, names = "piped", True, True, (), ()

    def __init__(self, fork, backend, folder):
        self._fork, self._backend, self._folder = fork, backend, Path(folder).resolve()
        self.given = self._folder / "given"
        self.given.mkdir()
        self.identity, self.account = PipedChannel(), AccountSender()
        self.results, self.next_task, self.restart_listeners = self, 1, []
        self._waiting, self._ends = asyncio.Queue(), asyncio.Queue()
        self._unfinished = {}  # The names of the tasks that have not ended, by number.
        self._pieces = {}  # By task and key, as the inputs of later tasks.
        self._node, self._node_numbers, self._is_busy = None, itertools.count(1), False

    def begin(self, spec):
        self._seed, self._working = spec.seed, asyncio.create_task(self._work())
        return self

    async def close(self):
        self._working.cancel()
        if self._node is not None:
            try:
                if not self._is_busy:
                    await self._node.finish()
            finally:
                self._node.kill()

    def start(self, task):
        self.next_task += 1
        self._unfinished[task.task] = task.name
        self._waiting.put_nowait(task)

    async def put(self, source):
        task, self.next_task = self.next_task, self.next_task + 1
        copy = shutil.copy(source, f"{self._folder}/put-{task}")
        self._pieces[task, "value"] = protocol.InputFile("value", copy)
        return task, "value"

    def kill(self, task):
        self._end(task, "killed", {})

    def release(self, tasks):
        pass

    def acknowledge(self, task):
        pass

    async def query(self, query):
        raise ClusterError(f"the Executor has made a query, {ADVICE}")

    async def ends(self, *, or_history=False):
        if isinstance(end := await self._ends.get(), Exception):
            raise end
        return [end]

    async def read_only_piece(self, end, key, memory_bytes=0):
        found = self._pieces[end.task, key]
        data = await asyncio.to_thread(Path(found.path).read_bytes)  # `End.values` has all other pieces.
        return Piece(len(data), b"", True, data)

    def _end(self, task, state, values):
        if (name := self._unfinished.pop(task, None)) is not None:
            self._ends.put_nowait(End(task, state, values, "", 0, "", name))

    async def _work(self):
        try:
            while True:
                if (task := await self._waiting.get()).task in self._unfinished:
                    self._is_busy = True
                    await self._run(task)
                    self._is_busy = False
        except Exception as error:
            self._ends.put_nowait(error)

    async def _run(self, task):
        if task.cores != 1 or task.actor or task.cache or task.timeout_ms or task.memory or task.labels:
            raise ClusterError(f"{task.name} has an option, {ADVICE}")
        folder, inputs = self._folder / "tasks" / str(task.task), [self._pieces[each] for each in task.prerequisites]
        seed = codec.seed64(self._seed, "task", "call", task.task if task.cause == -1 else task.cause)
        if task.args == ranges.ARGUMENTS:
            outcome = await self._run_range(task, inputs, folder)
        else:
            while (
                outcome := await self._ask(protocol.run(task.task, task.name, task.args, inputs, seed, str(folder)))
            ) is None:
                pass
        if isinstance(outcome, protocol.Failed):
            if outcome.error != "cancelled":  # The Executor kills a task that it has cancelled.
                raise ClusterError(f"{task.name} has failed, {ADVICE}\n{outcome.error}\n{outcome.trace}")
            return
        values = {key: piece for key, piece in outcome.result.items() if isinstance(piece, bytes)}
        for key, piece in outcome.result.items():
            self._pieces[task.task, key] = (
                protocol.InputValue(key, piece) if key in values else protocol.InputFile(key, str(folder / piece.name))
            )
        values |= {ranges.TOOK: b"%d" % outcome.took_us} if outcome.took_us else {}
        self._end(task.task, "done", {key: values[key] for key in task.keys if key in values})

    async def _run_range(self, task, inputs, folder):
        channel, done = self.identity, None
        channel.push(task.task, ranges.News())
        while batch := await channel.next_batch(task.task):
            line = protocol.run(task.task, batch.name, batch.arguments, inputs, 0, str(folder))
            done = await self._ask(line, answers := [])
            channel.push(task.task, ranges.News(answers))
            if len(answers) < batch.count:
                break
        has_last = isinstance(done, protocol.Failed) or bool(done and done.result)
        channel.push(task.task, ranges.News([], int(has_last), is_over=True))
        return done if has_last else protocol.Done(task.task, {"value": ranges.LAPSED}, 0)

    async def _ask(self, line, answers=None):
        if (outcome := await (await self._live_node()).run(line, answers)) is None:
            self._node.kill()
            self._node = None
        return outcome

    async def _live_node(self):
        if self._node is None:
            (folder := self._folder / "work").mkdir(exist_ok=True)
            self._node = await Node.start(self._fork, self._backend, folder, next(self._node_numbers))
        return self._node

"""An Executor's real session in virtual time, for which the test plays the cluster and its one client."""

import asyncio
import itertools
import json
import pickle
from collections import defaultdict
from contextlib import contextmanager, nullcontext
from types import SimpleNamespace
from unittest import mock

from tests.virtual_time import stepped_loop

from tasksprint.executor.caller_code.context import Preparation
from tasksprint.executor.caller_code.requirements import Requirements
from tasksprint.executor.requests import Requests
from tasksprint.executor.runtime import job
from tasksprint.executor.runtime.backends import OpenBackend
from tasksprint.executor.session import Session
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.executor.submission import Submission
from tasksprint.pickling import answers, blobs
from tasksprint.view.vocabulary import Restart
from tasksprint.wire import ranges
from tasksprint.wire.call_output import NEWS, Entry
from tasksprint.wire.channel import Pushed
from tasksprint.wire.messages import CallEnd

CLIENT = "client"
QUICK_S = 1e-5  # So many such calls fit into a batch that those of a test share one.


def answer_for(outcome):
    if isinstance(outcome, Exception):
        return answers.encode(blobs.ERROR, pickle.dumps((pickle.dumps(outcome), repr(outcome), "")), [], b"")
    pickled, buffers = blobs.dumps_simple(outcome)
    return pickled if type(outcome) in blobs.SIMPLE else answers.encode(blobs.VALUE, pickled, buffers, b"")


class Log:
    """What the session uses of `CallerJob` and of its connection."""

    job_id, has_history, running, names, identity = "job", True, (), (), SimpleNamespace(secret=b"secret")

    def __init__(self):
        self.next_task, self.restart_listeners, self.results = 1, [], SimpleNamespace()
        self.started, self.killed, self.uploads, self.outcomes = {}, [], {}, asyncio.Queue()
        self.account = SimpleNamespace()

    def start(self, task):
        self.started[task.task], self.next_task = task, self.next_task + 1

    def kill(self, task):
        self.killed.append(task)

    async def put(self, source, *_):
        self.uploads[self.next_task], self.next_task = source, self.next_task + 1
        return self.next_task - 1, "value"

    async def ends(self, *, or_history):
        return [await self.outcomes.get()]

    async def withdraw(self, tasks):
        return set()

    async def query(self, query):
        return {"clients": []}

    def release(self, tasks):
        pass

    acknowledge = release


class Channel:
    """What the session uses of `ClientChannels`."""

    def __init__(self):
        self.calls = defaultdict(list)  # The numbers of the calls that each range has got.
        self.endings = {}  # For each range that has been ended, whether it has been cut.
        self.is_reachable = self.is_listed = True
        self.looks = 0
        self.under_way = []  # The news that arrives only once the script catches up.

    def send(self, client, message):
        if isinstance(message, ranges.EndRange):
            self.endings[message.task] = message.cuts
            return
        assert message.position == len(self.calls[message.task])
        self.calls[message.task] += json.loads(message.arguments)["numbers"] if message.count else []

    def push(self, entry):
        self.receivers[Pushed](CLIENT, Pushed(0, [entry]))

    async def catch_up(self, clients):
        while self.is_reachable and self.under_way:
            self.push(self.under_way.pop(0))
        return self.is_reachable

    async def all_clients(self, **_):
        return [CLIENT] * self.is_listed

    def round_trip_s(self, client):
        return 0.0

    def look_for_new(self):
        self.looks += 1

    def follow(self, **_):
        pass

    flush = want_reports = follow


class PlayedCluster:
    """Each method that changes something returns once the session has reacted."""

    def __init__(self, loop, folder, workers):
        self.log, self.channel, self.loop = Log(), Channel(), loop
        opened = OpenBackend(self.log, folder, False)
        backend = SimpleNamespace(nodes=None, variables=None, is_temporary=False, new_loop=lambda: loop)
        backend.open = lambda: nullcontext(opened)
        self.session = session = Session(backend, ExecutorSettings(workers=workers, is_on_this_machine=True))
        loop.session_thread(session.thread)._on_error = loop.world.fail
        with (
            mock.patch.object(job.CallerJob, "open", mock.AsyncMock(return_value=self.log)),
            mock.patch.object(job, "ClientChannels", return_value=self.channel),
        ):
            session.job.cluster.set_result(opened)
            loop.do(session.thread.in_background, session._serve(opened))
        requests = Requests(session.data, Preparation(None, Requirements(()), None))
        self._submission = Submission(session, requests, is_local=False, sends_ranges=True)
        self._restarts = itertools.count(1)

    # --- The user ---

    def submit(self, count, function=abs, argument=0, **options):
        submission = self._submission.with_options(options)
        futures = [submission.submit(function, (argument,), {}) for _ in range(count)]
        self.loop.advance()
        return futures

    def map(self, count):
        submitter = self._submission.submitter(abs, None, None)
        items = [submitter.submit((each,)) for each in range(count)]
        self.loop.advance()
        return items

    def in_range(self, count, **options):
        """Return a range's task, and the futures of the calls that it has got."""
        self.finish(*self.submit(1, **options), None)
        futures, task = self.submit(count, **options), self.open()
        assert self.calls_in(task) == numbers(futures)
        return task, futures

    # --- What the script has sent ---

    @property
    def ranges(self):
        return [task for task, start in self.log.started.items() if start.args == ranges.ARGUMENTS]

    @property
    def singles(self):
        """The tasks of single calls, each with the number of its call."""
        own = (it for it in self.log.started.values() if it.cause < -1 and it.args != ranges.ARGUMENTS)
        return {start.task: -1 - start.cause for start in own}

    def calls_in(self, task):
        return self.channel.calls[task]

    def sent(self, calls):
        """Return how often each call has been sent, in a task or in a batch."""
        sent = [*self.singles.values(), *itertools.chain(*self.channel.calls.values())]
        return [sent.count(call.number) for call in calls]

    def start_of(self, call):
        """Return the latest task of its own that a call has got."""
        return self.log.started[max(task for task, number in self.singles.items() if number == call.number)]

    # --- The client ---

    def open(self, task=None):
        """Say that a range takes calls, by default the latest, and return its task."""
        self.tell(task := task or self.ranges[-1])
        return task

    def tell(self, task, *outcomes, is_late=False, **news):
        entry = Entry(task, 1, NEWS, ranges.encode_news(ranges.News(list(map(answer_for, outcomes)), **news)))
        self.loop.do(self.channel.under_way.append if is_late else self.channel.push, entry)

    # --- The log ---

    def end(self, task, state="done", error="", **values):
        end = CallEnd(task, state, values, error, 0, CLIENT, self.log.started[task].name)
        self.loop.do(self.log.outcomes.put_nowait, end)

    def end_with(self, task, value, kind=blobs.VALUE, **values):
        self.end(task, value=json.dumps(blobs.text(kind, pickle.dumps(value))).encode(), **values)

    def finish(self, call, value, took_s=QUICK_S):
        self.end_with(self.start_of(call).task, value, took_us=b"%d" % round(took_s * 1e6))

    def lapse(self, task):
        self.end(task, value=ranges.LAPSED)

    def restart(self, task, cause):
        for listener in self.log.restart_listeners:
            self.loop.do(listener, Restart(next(self._restarts), task, cause, "", 1, CLIENT, "host:1"))


def numbers(calls):
    return [call.number for call in calls]


@contextmanager
def played_cluster(folder, workers):
    with stepped_loop() as loop:
        cluster = PlayedCluster(loop, folder, workers)
        try:
            yield cluster
        finally:
            cluster.session.queue.fail_all("the test has ended")

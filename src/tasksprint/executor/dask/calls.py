"""Submits the calls of one Dask graph, and refers to their results."""

import threading
from collections import Counter
from concurrent.futures import CancelledError
from dataclasses import dataclass
from pickle import PicklingError
from typing import Any

from dask.sizeof import sizeof

from tasksprint.executor.dask.annotations import Requirements
from tasksprint.executor.dask.graph import Graph
from tasksprint.executor.futures import Call, CallRequest
from tasksprint.executor.options import Options, keeps_results
from tasksprint.executor.pieces import ResultPiece
from tasksprint.executor.requests import Function
from tasksprint.executor.submission import Submission
from tasksprint.worker.integrations.dask_bundle import Bundle, piece_key
from tasksprint.worker.integrations.dask_internals import DataNode
from tasksprint.worker.integrations.dask_task import Deferred, Runner

# A constant that several tasks use is uploaded once if it is larger than this. A smaller constant is sent with each
# call.
UPLOAD_BYTES = 16 << 10
FIRST_NUMBER = 1 << 39
CRASH_RETRIES = 3  # For a task whose worker process dies. dask.distributed allows the same number.


@dataclass(frozen=True, slots=True)
class RemoteResult:
    """A value that is, or will be, stored on the cluster. The cluster keeps it as long as the future exists."""

    future: Call[Any]
    position: int | None = None  # The position of its task in a bundle, or None if the value is the future's result.
    is_split: bool = False  # Whether the value is stored as one piece for each of its parts.


class GraphCall(Call[Any]):
    """A call that runs Dask tasks.

    How many there are depends on timing. So they are numbered from FIRST_NUMBER on, and do not shift the numbers
    and seeds of the user's own calls.
    """

    sent_bytes = 0  # The size of the pickled tasks and their constants.

    def __str__(self) -> str:
        return f"the call for the Dask tasks {self.name}"


class GraphCalls:
    """The calls of one graph. Any thread may call the methods."""

    def __init__(self, submission: Submission, graph: Graph, *, keeps: bool) -> None:
        """With `keeps`, the results that are not fetched now can be fetched or recomputed long after the graph ends."""
        self._submission, self._session, self._keeps = submission, submission.session, keeps
        self.constants = _shared_constants(graph)
        self._lock = threading.Lock()
        self._uploads: dict[int, Any] = {}
        self._functions: dict[tuple[str, Requirements, bool], tuple[Function, Options]] = {}
        self._open: set[Any] = set()
        self._is_closed = False

    def argument(self, value: Any, part: int | None = None) -> Any:
        """Return what stands for a value in a call's arguments. Of a split result, return only the given part."""
        if isinstance(value, RemoteResult):
            if value.position is None:
                return value.future
            return ResultPiece(value.future, piece_key(value.position, part), -next(self._session.data.numbers))
        if id(value) not in self.constants:
            return value
        with self._lock:
            if id(value) not in self._uploads:
                self._uploads[id(value)] = self._submission.put(value)
            return self._uploads[id(value)]

    def submit_bundle(self, name: str, requirements: Requirements, bundle: Bundle) -> Call[Any]:
        """Submit a call whose result is the bundle's `Report`."""
        return self._submit(name, requirements, bundle, is_fetched=True, has_pieces=bool(bundle.stored or bundle.stops))

    def submit_task(self, name: str, requirements: Requirements, task: Deferred, *, is_fetched: bool) -> Call[Any]:
        """Submit a call whose result is the task's value."""
        return self._submit(name, requirements, task, is_fetched=is_fetched, has_pieces=False)

    def kill(self, future: Any) -> None:
        self._session.kill(future)

    def close(self) -> None:
        """Cancel the calls that have not started, and kill those that are running."""
        with self._lock:
            self._is_closed = True
            unfinished = list(self._open)
        for future in unfinished:
            self.kill(future)

    def _submit(
        self, name: str, requirements: Requirements, work: Bundle | Deferred, *, is_fetched: bool, has_pieces: bool
    ) -> Call[Any]:
        requests, kind = self._submission.requests, (name, requirements, is_fetched or not self._keeps)
        with self._lock:
            if self._is_closed:
                raise CancelledError
            try:
                if kind not in self._functions:
                    options = self._submission.with_options({**requirements.options, "fetch": kind[2]}).options
                    self._functions[kind] = requests.function(Runner(name), options), options
                function, options = self._functions[kind]
                request = requests.request(function, (work,), {}, options)
            except PicklingError as error:
                return self._session.open_calls.failed(name, error)
            request.is_kept, request.has_pieces = keeps_results(options), has_pieces
            request.stays, request.crash_retries = not is_fetched and options["quorum"] == 1, CRASH_RETRIES
            call = self._start(name, request)
            self._open.add(call)
        call.add_done_callback(self._open.discard)
        return call

    def _start(self, name: str, request: CallRequest) -> Call[Any]:
        session, arguments, request.label = self._session, request.arguments, ""
        call = GraphCall(session, FIRST_NUMBER + next(session.data.numbers), name, request)
        uploaded_bytes = arguments.shared.size if arguments.shared is not None else 0
        call.sent_bytes = len(arguments.data) + uploaded_bytes + sum(each.size for each in arguments.spooled)
        with session.thread.lock:
            session.open_calls.check_open()
            session.open_calls.add(call)
            session.thread.post(session.queue.add, call)
        return call


def _shared_constants(graph: Graph) -> dict[int, Any]:
    """Return the constants that may be large and that several tasks use, keyed by `id()`."""
    constants = {key: node.value for key, node in graph.items() if isinstance(node, DataNode)}
    uses = Counter(key for node in graph.values() for key in node.dependencies) if constants else Counter()
    shared = (value for key, value in constants.items() if uses[key] > 1)
    # Dask cannot measure instances of unknown classes, so they are assumed to be large.
    return {id(value): value for value in shared if hasattr(value, "__dict__") or sizeof(value) > UPLOAD_BYTES}

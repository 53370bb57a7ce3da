"""The main loop of a node process, which reads `run` messages, calls the tasks and writes their outcomes.

The client queues runs ahead, so that a node need not wait between two short tasks. Before each run, and whenever a task
reads `self.cancelled`, the node polls its input for `cancel` and `recall`. Each outcome is written immediately,
because the next task in the queue may take a long time.
"""

import gc
import io
import json
import sys
from binascii import b2a_base64
from typing import TYPE_CHECKING, Any

from tasksprint.limits import LINE_BYTES, MIB, NODE_PROTOCOL_VERSION
from tasksprint.sdk import machine_faults, restarting, streams
from tasksprint.sdk.files import File
from tasksprint.sdk.inbox import Inbox
from tasksprint.sdk.node import Node
from tasksprint.sdk.task_context import TaskContext, escape_surrogates

if TYPE_CHECKING:
    from collections.abc import Iterator

FALLBACK_TASK = "__call__"  # The method that runs every task that has no method of its own.
# A task may catch an exception and return it as part of its result. This is the maximum number of characters of the
# exception's text that are sent for the client's log. The client would discard the rest.
RAISED_CHARS = 4_000


class LogStream(io.BufferedIOBase):
    """The buffer of `sys.stdout`. It sends each complete line as a log message of the running task."""

    name = "<stdout>"

    def __init__(self, context: TaskContext) -> None:
        super().__init__()
        self._context = context
        self._line = b""

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return 1

    def close(self) -> None:
        """Stay open for later tasks. A text stream that a task has put around this one closes it when it is dropped."""

    def write(self, data: Any) -> int:
        lines, newline, self._line = b"".join([self._line, data]).rpartition(b"\n")
        if newline:
            self._context.log(lines.decode(errors="backslashreplace"))
        return memoryview(data).nbytes

    def finish(self) -> None:
        """Send the incomplete last line, if there is one. This is called when a task ends."""
        if type(sys.stdout) is io.TextIOWrapper and sys.stdout.buffer is self:  # A task may have made it buffer text.
            sys.stdout.flush()
        if self._line:
            self.write(b"\n")


def serve(kind: type[Node]) -> None:
    """Run a node of this class on stdin and stdout, until `bye` or the end of the input."""
    reader, writer = streams.take()
    inbox = Inbox(reader)
    context = TaskContext(inbox, writer)
    log: Any = LogStream(context)
    sys.stdout = io.TextIOWrapper(log, "utf-8", "backslashreplace", write_through=True)
    vars(sys.stdout)["mode"] = "w"
    messages = _messages(inbox)
    resumed = restarting.begin(reader, writer)
    if resumed is not None:
        inbox.resume(resumed["inbox"])
        context.number, context.carried = resumed["number"], resumed["carried"]
    elif (hello := next(messages, {})).get("type") == "hello":
        context.number = hello.get("worker", 0)
    else:
        raise streams.Unknown(
            "expected a `hello` message: this program is meant to be started by a client; use `tasksprint "
            "check-node` to test it"
        )
    tasks = create_node(kind, context)
    ready = {"type": "ready", "version": NODE_PROTOCOL_VERSION, "tasks": list(tasks), "folders": "lazy"}
    if context.exit_ms:
        ready["exit_ms"] = context.exit_ms
    gc.freeze()  # Existing objects live as long as the process, so the garbage collector need not scan them.
    if resumed is None:
        context.send(json.dumps({**ready, "name": kind.__name__, "recalls": True}) + "\n")
    for run in messages:
        inbox.current = attempt = (run["task"], run.get("attempt", 0))
        if "recalled" in run:
            line = f'{{"type":"failed","task":{attempt[0]},"error":"recalled","skipped":true}}\n'
        elif attempt in inbox.cancelled:
            line = _failed_line(attempt[0], "cancelled", "")
        else:
            line = run_task(tasks, run, context)
        log.finish()
        inbox.cancelled.discard(attempt)
        inbox.current = (0, 0)
        context.send(line)
    context.at_exit()


def create_node(kind: type[Node], context: TaskContext) -> dict[str, Any]:
    """Instantiate a node class with the given task context, and return its task methods by name."""
    node = kind.__new__(kind)
    node._tasksprint = context
    node.__init__()  # type: ignore[misc]
    return {name: getattr(node, name) for name in kind.tasks()}


def _messages(inbox: Inbox) -> Iterator[dict[str, Any]]:
    while True:
        if inbox.runs:
            inbox.poll()
        while not inbox.runs and not inbox.over:
            inbox.wait()
        if not inbox.runs:
            return
        yield inbox.runs.popleft()


def run_task(tasks: dict[str, Any], run: dict[str, Any], context: TaskContext) -> str:
    """Run one task, and return its `done` or `failed` message as a line of JSON."""
    number = run["task"]
    try:
        context.begin(run)
        call = tasks.get(run["name"]) or tasks.get(FALLBACK_TASK)
        if call is None:
            return _failed_line(number, f"this node has no task {run['name']!r}; it has: {', '.join(tasks)}", "")
        args = run.get("args") or {}
        if not isinstance(args, dict):
            return _failed_line(
                number, f"a task's args must be an object of keyword arguments, not {type(args).__name__}", ""
            )
        inputs = [each["value"] if "value" in each else File(each["$file"]) for each in run.get("inputs", ())]
        pieces = context.pieces(call(*inputs, **args))
        if context.disk_fault:
            return _failed_line(number, context.disk_fault, "", disk=True)
        more = f',"read":{context.read}' if context.read else ""
        if context.unfit or not context.cacheable:
            more += f',"unfit":{json.dumps(escape_surrogates(context.unfit))},"cache":{json.dumps(context.cacheable)}'
        if context.declined:
            more += f',"declined":{json.dumps(escape_surrogates(context.declined))}'
        if context.raised:
            more += f',"raised":{json.dumps(escape_surrogates(context.raised[:RAISED_CHARS]))}'
        if context.calls != 1:
            more += f',"calls":{context.calls},"raised_calls":{context.raised_calls}'
        if context.took_us:
            more += f',"took_us":{context.took_us}'
        if context.variables:
            more += f',"variables":"{b2a_base64(context.variables, newline=False).decode()}"'
        line = f'{{"type":"done","task":{number},"result":{pieces}{more}}}\n'
        if len(line) * 4 > LINE_BYTES and len(line.encode()) > LINE_BYTES:
            return _failed_line(
                number, f"the result takes more than {LINE_BYTES // MIB} MiB as JSON: return a File", ""
            )
        return line
    except Exception as error:
        from tasksprint.sdk.faults import describe_error

        if context.disk_fault:
            return _failed_line(number, context.disk_fault, "", disk=True)
        context.note_error(error)
        unfit = context.unfit or machine_faults.lacked_by(error)
        is_disk = machine_faults.of_task_error(error, context.job_folder) == "disk"
        return _failed_line(number, *describe_error(error), unfit, disk=is_disk, declined=context.declined)


def _failed_line(
    number: int, error: str, trace: str, unfit: str = "", *, disk: bool = False, declined: str = ""
) -> str:
    message = {"type": "failed", "task": number, "error": escape_surrogates(error), "trace": escape_surrogates(trace)}
    blame = {"unfit": escape_surrogates(unfit), "disk": disk, "declined": escape_surrogates(declined)}
    return json.dumps(message | {key: value for key, value in blame.items() if value}) + "\n"

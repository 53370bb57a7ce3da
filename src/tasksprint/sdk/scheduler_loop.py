"""The main loop of a scheduler process, which reads events, calls the handlers and writes their decisions."""

import gc
import json
from collections.abc import Callable
from typing import Any

from tasksprint.limits import SCHEDULER_PROTOCOL_VERSION
from tasksprint.sdk import streams
from tasksprint.sdk.answers import Answers
from tasksprint.sdk.plain import dumps
from tasksprint.sdk.scheduler import Scheduler, deliver


def serve(kind: type[Scheduler]) -> None:
    """Run a scheduler of this class on stdin and stdout, until `bye` or the end of the input."""
    reader, writer = streams.take()
    with open(reader, "rb", buffering=1 << 18) as lines:
        hello = json.loads(lines.readline() or b"{}")
        if hello.get("type") != "hello":
            raise streams.Unknown(
                "expected a `hello` message: this program is meant to be started by a coordinator; use "
                "`tasksprint check-scheduler` to test it"
            )
        scheduler = create_scheduler(kind, int(hello["seed"], 16), lambda text: streams.write(writer, text.encode()))
        ready = {"version": SCHEDULER_PROTOCOL_VERSION, "ordered": kind.ordered, "save": True}
        gc.freeze()  # Existing objects live as long as the process, so the garbage collector need not scan them.
        streams.write(writer, json.dumps({"ready": ready}).encode() + b"\n")
        for line in lines:
            message = json.loads(line)
            events = message.get("events")
            if events is not None:
                answer(scheduler, events)
            elif message.get("type") == "bye":
                return
            else:
                _save_or_restore(scheduler, message, writer)


def create_scheduler(
    kind: type[Scheduler], seed: int, write: Callable[[str], None], *, has_own_process: bool = True
) -> Scheduler:
    """Instantiate a scheduler class. The scheduler outputs its decisions by calling `write` with lines of JSON."""
    scheduler = kind.__new__(kind)
    scheduler._tasksprint.seed = seed
    scheduler._tasksprint.answers = Answers(write)
    scheduler.__init__()  # type: ignore[misc]
    if not kind.__module__.startswith("tasksprint."):  # The bundled schedulers keep all their state in attributes.
        from tasksprint.sdk.outside_state import OutsideState

        scheduler._tasksprint.outside_loss = OutsideState(kind, has_own_process=has_own_process).loss
    return scheduler


def answer(scheduler: Scheduler, events: list[dict[str, Any]]) -> None:
    """Deliver the events of one input line to the scheduler's handlers, and write the resulting decisions.

    Raises:
        HandlerFailed: A handler raised an exception.
    """
    event = events[0]
    try:
        for event in events:
            deliver(scheduler, event)
    except streams.Closed:
        raise
    except Exception as error:
        from tasksprint.sdk.faults import HandlerFailed, format_error

        about = f" (task {event['task']}, {event['name']})" if "task" in event else ""
        where = f"{type(scheduler).__name__}.{event['event']} raised at event {event['seq']}{about}"
        raise HandlerFailed(f"{where}:\n{format_error(error)}") from None
    scheduler._tasksprint.answers.answer(events[-1]["seq"])


def saved(scheduler: Scheduler) -> str:
    """Return the line that answers a `save` request."""
    from tasksprint.sdk import saving

    try:
        return f'{{"saved":{saving.save(scheduler)}}}\n'
    except saving.CannotSave as error:
        return f'{{"saved":null,"error":{dumps(str(error))}}}\n'


def _save_or_restore(scheduler: Scheduler, message: dict[str, Any], writer: int) -> None:
    from tasksprint.sdk import saving

    if message.get("save"):
        streams.write(writer, saved(scheduler).encode())
    elif "restore" in message:
        saving.restore(scheduler, message["restore"])
    else:
        raise streams.Unknown(f"received an unknown message: {str(message)[:200]}")

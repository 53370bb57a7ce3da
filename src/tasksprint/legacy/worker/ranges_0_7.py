"""Runs a stored range of release 0.7 or earlier, as `tasksprint replay` does with the task logs of those releases.

Its items are all in its arguments, and its result is the list of their outcomes. It may stop after any item.
"""

import pickle
import sys
from time import monotonic
from typing import Any

from tasksprint.pickling import blobs
from tasksprint.sdk.task_context import TaskContext
from tasksprint.worker.calls import CallRunner
from tasksprint.worker.process import Worker
from tasksprint.worker.ranges import BATCH_BYTES, BatchRun
from tasksprint.worker.requests import StoredRange
from tasksprint.worker.running import RunningCall

UNFIT, WITH_FILES = "u", "b"


def run(
    runner: CallRunner, work: TaskContext, worker: Worker, stored: StoredRange, call: RunningCall
) -> dict[str, Any]:
    batch, began_s, size, outcomes = BatchRun(runner, work, worker, stored.call, call), monotonic(), 0, list[Any]()
    is_serial, batch.files_bytes, call.is_muted = not batch.files_bytes, sys.maxsize, True
    for seed, arguments in zip(*worker.load(stored.call.arguments), strict=True):
        kind, pickled, buffers, files, is_simple = batch.run_one(seed, stored.call.function, arguments)
        copies = [bytes(each) if each.readonly else bytearray(each) for each in buffers]
        batch.end_one()
        if work.unfit:
            work.unfit = work.declined = ""
            outcomes.append((UNFIT, pickled, []))
        elif files:
            outcomes.append((kind + WITH_FILES, pickled, [*copies, files]))
        else:
            outcomes.append(pickle.loads(pickled) if is_simple else (kind, pickled, copies))
        size += len(pickled) + sum(map(len, copies)) + len(files or b"")
        if (
            size > BATCH_BYTES
            or call.uses_checkpoints
            or (is_serial and files)
            or monotonic() > began_s + stored.limit_s
        ):
            break
    work.calls = len(outcomes)
    return {"value": runner.piece(blobs.VALUE, *blobs.dumps_simple(outcomes)), "took_s": monotonic() - began_s}

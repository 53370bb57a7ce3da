"""Gives items the outcomes that their ranges have answered, or that their own tasks have had."""

import itertools
import pickle
from collections.abc import Sequence
from functools import partial
from operator import attrgetter
from typing import Any

from tasksprint.basics import refusals
from tasksprint.executor import outcomes
from tasksprint.executor.pickling.pickles import SPOOLED_BYTES
from tasksprint.executor.pickling.spool import Spool, Spooled
from tasksprint.executor.ranges.items import Item
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.executor.runtime.returned_files import ReturnedFiles
from tasksprint.pickling import answers, blobs, unpickling
from tasksprint.trees.errors import MustRepeat
from tasksprint.wire.ranges import task_number


class Answers:
    """It belongs to the session's thread."""

    def __init__(self, job: ExecutorJob, open_calls: OpenCalls, files: ReturnedFiles) -> None:
        self._thread, self._open, self._files = job.thread, open_calls, files
        numbers = itertools.count(1)
        self.spool = Spool(lambda: job.cluster.result().folder / f"answers-{next(numbers)}")
        self.ended = 0  # The number of items without futures that have an outcome. Any thread may read it.

    def deliver(self, items: Sequence[Item], found: Sequence[bytes]) -> list[Item]:
        """Give each item its answer. Return those that must run again, because they have repeated a file's header."""
        ended, again, fault = [], [], self._record(items, found)
        error: BaseException | None
        for item, data in zip(items, found, strict=True):
            item.has_run, error = True, fault
            if fault is not None:
                value = None
            elif data[0] == answers.SIMPLE:
                value = pickle.loads(data)
            else:
                try:
                    value, error = self._outcome(item, data)
                except MustRepeat:
                    again.append(item)
                    continue
            if item.group.pace.has_futures:
                self._resolve(item, value, error, data)
            else:
                if error is not None:
                    self._open.explain(error, item)
                item.end(value, error, 0 if error is None else task_number(item.number))
                ended.append(item)
        self.announce(ended)
        return again

    def _resolve(self, item: Item, value: Any, error: BaseException | None, data: bytes) -> None:
        call = item.call
        assert call is not None
        call.range, call.task = None, task_number(call.number)
        if data[0] != answers.SIMPLE and call.files_error is None:
            call.answer = data if len(data) <= SPOOLED_BYTES else self._spooled(data)
        if error is None:
            self._open.resolve(call, value)
        else:
            self._open.reject(call, error)

    def _spooled(self, data: bytes) -> Spooled | bytes:
        """Move an answer to a file, so that the script does not have each result twice in memory."""
        try:
            return self.spool.write(data, [])
        except OSError:
            return data

    def _record(self, items: Sequence[Item], found: Sequence[bytes]) -> Exception | None:
        """Enter the results without files in the record of `resume=`."""
        last = None
        try:
            for item, data in zip(items, found, strict=True):
                if (
                    item.ticket is not None
                    and (answer := answers.decode(data)).kind == blobs.VALUE
                    and not answer.files
                ):
                    last = item.ticket
                    last.add(answer.pickled, answer.buffers)
            if last is not None:
                last.commit()
        except outcomes.RecordFailed as error:
            return refusals.marked(error)
        return None

    def _outcome(self, item: Item, data: bytes) -> tuple[Any, BaseException | None]:
        """Apply the item's change, and return its value and its exception. Raises MustRepeat."""
        kind, pickled, buffers, files = answers.decode(data)
        if files:
            result = (item.ticket, pickled, buffers) if item.ticket is not None and kind == blobs.VALUE else None
            refused = self._files.commit(self._files.stage(memoryview(files)), item, result, may_repeat=lambda: True)
            if item.call is not None:
                item.call.has_files, item.call.files_error = True, refused
            if refused is not None:
                outcomes.add_cause(refused, kind, pickled, buffers)
                return None, refused
        try:
            value = unpickling.loads(pickled, buffers)
            return (value, None) if kind == blobs.VALUE else (None, outcomes.exception(value))
        except BaseException as fault:  # Unpickling runs user code, which may raise anything.
            return None, outcomes.unloadable(item, fault)

    def announce(self, ended: Sequence[Item]) -> None:
        """Wake the threads that wait for these items without futures, and run the callbacks of their maps."""
        self.ended += len(ended)
        self._open.check_idle()
        for group, items in itertools.groupby(ended, attrgetter("group")):
            with group.changed:
                group.changed.notify_all()
            if group.on_done is not None:
                self._thread.run_callbacks(partial(group.on_done, list(items)))
        self._thread.notify()

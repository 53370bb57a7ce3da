"""The queue through which plain calls leave the script, in the order of their submission.

An *item* is a call of an unnamed Executor that has no option but `retries`, and no future among its arguments. It goes
into a range if its function has been quick with small results, and if others are waiting or have just run. Otherwise it
gets a task of its own, like any other call. Items never wait to fill a batch. They wait only for room in a range, or
for a measurement of their function while its first calls keep all workers busy.

An item returns to the front of the queue if its range has not started it, or if it has repeated a file's header.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Iterable, Sequence
from concurrent.futures import CancelledError
from typing import Any

from tasksprint.executor.futures import Call
from tasksprint.executor.ranges.answers import Answers
from tasksprint.executor.ranges.items import PENDING, Item, ItemCall, ItemGroup
from tasksprint.executor.ranges.open_ranges import IDLE_S, OpenRanges, Range
from tasksprint.executor.ranges.pace import Pace
from tasksprint.executor.runtime.call_runner import CallRunner, is_lapsed
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.submitter.caller_job import End
from tasksprint.wire.ranges import TOOK, task_number

LOCAL_SINGLES, REMOTE_SINGLES = 3, 6  # How many tasks each worker gets before a function has been measured.
BATCH_BYTES = 32 << 10  # No more items join a batch once its arguments have this size.
ITEM_BYTES = 30  # What an item takes in a batch besides its arguments.
ALIKE = 8  # A new range needs this many similar items in a row, or one for each worker.
GROUPS_KEPT = 1_000
# If no quick call has ended for STALL_S, some waiting futures get tasks, and twice as many after each further one. They
# then hold up no other call, and go on while the script is away.
STALL_S, WATCH_S = 1.0, 0.25
CANCELLING_S = 0.02  # Nothing is sent for this long after a call was taken back, since the next may be cancelled too.


class CallQueue:
    def __init__(self, job: ExecutorJob, open_calls: OpenCalls, runner: CallRunner) -> None:
        self._job, self._open, self._runner, self._thread = job, open_calls, runner, job.thread
        self._answers, self.ranges = Answers(job, open_calls, runner.files), OpenRanges(job, open_calls, runner, self)
        runner.cancellation.recall = self._recall
        # Any thread. The groups of futures, and the paces of maps, by the function's name:
        self._groups: dict[str, ItemGroup] = {}
        self._paces: dict[str, Pace] = {}
        # Under the lock, for the items without futures:
        self._submitted = 0
        self._incoming: deque[list[Item]] = deque()  # Those that have not reached the queue. Each list is posted once.
        # The session's thread:
        self._queue: deque[Item | Call[Any]] = deque()
        self._singles: dict[Call[Any], Item] = {}  # The items that have become ordinary calls.
        self._recent: tuple[object, float] = None, 0.0  # The setup of the latest quick call, and when it has ended.
        self._cancelled_from: int | None = None  # After `cancel_all`, the first number that may not start.
        self._pauses, self._is_watching = 0, False

    # --- Any thread ---

    @property
    def unfinished(self) -> int:
        """The number of items without futures that have no outcome yet."""
        return self._submitted - self._answers.ended

    def group_for(self, name: str, on_done: Any) -> ItemGroup:
        """Return the group for the items of a new `map`."""
        if len(self._paces) > GROUPS_KEPT:
            self._paces.clear()
        pace = self._paces.setdefault(name, Pace(has_futures=False))
        return ItemGroup(self._open.owner, name, pace, self._open.counter.tally(name), on_done)

    def submit(self, item: Item) -> None:
        with self._thread.lock:
            self._open.check_open()
            item.number = next(self._open.numbers) if item.ticket is None else item.ticket.number
            self._submitted += 1
            item.group.tally.submitted += item.weight
            if (waits := self._open.counter.waits).is_idle:
                waits.on_submitted()
            if self._incoming and self._thread.is_last_posted(self._add_incoming):
                self._incoming[-1].append(item)
            else:
                self._incoming.append([item])
                self._thread.post(self._add_incoming)

    def cancel(self, group: ItemGroup, calls: Sequence[Call[Any]], *, kills: bool) -> None:
        """Cancel the items and the ordinary `calls` of a map that have not started, without waiting for the cluster.

        With `kills`, stop those that are running too.
        """
        if not self._thread.is_forked:
            with self._thread.lock:
                group.is_cancelled = True
            self._runner.cancellation.cancel_soon([*self._singles_of(group), *calls])
            self._thread.post(self._stop, group, calls, kills)

    def cancel_all(self) -> None:
        """Start no more items without futures, apart from those that a local pool's workers would be about to start."""
        self._thread.post(self._cancel_all)
        if self.ranges.item_count:
            self._thread.in_loop(self._cut_all())

    def _singles_of(self, group: ItemGroup) -> list[Call[Any]]:
        return [call for call, item in self._singles.copy().items() if item.group is group]

    # --- The session's thread: sending ---

    def add(self, call: Call[Any]) -> None:
        request = call.request
        if request is not None and request.setup is not None:
            arguments, group = request.arguments, self._groups.get(call.name) or self._new_group(call.name)
            item = Item(group, request, arguments, len(arguments.location) or len(arguments.data) * 4 // 3)
            item.call, item.number, item.ticket = call, call.number, call.ticket
            self._append(item)
        elif _is_independent(call):
            self._runner.start(call)
        else:  # A call that takes over an earlier script's must do so before the next posted action.
            self._queue.append(call)
            self.send()

    def _new_group(self, name: str) -> ItemGroup:
        if len(self._groups) > GROUPS_KEPT:
            self._groups.clear()
        tally = self._open.counter.tally(name)
        group = self._groups[name] = ItemGroup(self._open.owner, name, Pace(has_futures=True), tally, None)
        return group

    def _add_incoming(self) -> None:
        with self._thread.lock:
            items = self._incoming.popleft() if self._incoming else ()  # `fail_all` may have taken them.
        self._append(*items)

    def _append(self, *entries: Item | Call[Any]) -> None:
        self._queue += entries
        if self._thread.has_posted:
            self._thread.soon(self.send)
        else:
            self.send()

    def send(self) -> None:
        """Send from the front of the queue, until something has to wait."""
        queue, ranges = self._queue, self.ranges
        if not queue or self._open.broken:
            return
        self._pauses += 1  # What this method starts may end at once, and must not enter it again.
        try:
            while queue and self._pauses == 1 and self._send_first(queue[0]):
                pass
        finally:
            self._pauses -= 1
        self._job.channels.flush()
        if (queue or ranges.all) and not self._is_watching:
            self._is_watching = True
            self._thread.in_background(self._watch())

    def _send_first(self, first: Item | Call[Any]) -> bool:
        if not isinstance(first, Item):
            return self._start_task(first)
        if self._is_cancelled(first):
            self._drop_cancelled()
            return True
        pace, job = first.group.pace, self._job
        if _needs_task(first):
            return self._start_task(first)
        if pace.is_quick and self._suits_range(first):
            return self._send_batch(first, pace)
        return pace.takes_single(job.workers, LOCAL_SINGLES if job.is_local else REMOTE_SINGLES) and self._start_task(
            first
        )

    def _start_task(self, first: Item | Call[Any]) -> bool:
        """Start the first entry as an ordinary call, unless a single worker could then run calls out of order."""
        if self._job.workers == 1 and self.ranges.all:
            if self.ranges.item_count:
                return False
            self.ranges.close_all()
        self._queue.popleft()
        self._runner.start(self.as_call(first, is_leaving=True) if isinstance(first, Item) else first)
        return True

    def _suits_range(self, first: Item) -> bool:
        """A range pays off only for several calls, and its first call waits for one more round trip."""
        setup, ranges, workers = first.request.setup, self.ranges, self._job.workers
        if ranges.live and setup == ranges.setup:
            return True
        if ranges.are_shunned:
            return False
        if setup == self._recent[0] and self._thread.loop.time() < self._recent[1] + IDLE_S:
            return True
        alike = itertools.islice(self._queue, min(workers + 1, ALIKE))
        return len(self._queue) > workers and all(type(each) is Item and each.request.setup == setup for each in alike)

    def _send_batch(self, first: Item, pace: Pace) -> bool:
        ranges, workers, waiting = self.ranges, self._job.workers, len(self._queue)
        if ranges.live and first.request.setup != ranges.setup:
            ranges.close_all()
        if workers == 1 and any(each.items for each in ranges.all if each.is_closed):
            return False
        size = pace.batch_size(waiting, workers)
        while ranges.hungry:
            each = next(iter(ranges.hungry))
            if pace.has_room(len(each.items), size, waiting, workers, ranges.round_trip_s(each)):
                if items := self._take_batch(first, size, each):
                    ranges.send(each, items)
                return True
            del ranges.hungry[each]
        for _ in range(pace.ranges_for(waiting + ranges.item_count, workers) - len(ranges.live)):
            ranges.start(first)
        return False

    def _take_batch(self, first: Item, most: int, into: Range) -> list[Item]:
        queue: deque[Any] = self._queue
        items, size, request, group = list[Item](), 0, first.request, first.group
        with self._thread.lock:  # A future is either cancelled here, or known to be in the range.
            while queue and len(items) < most and size < BATCH_BYTES:
                item = queue[0]
                if type(item) is not Item or item.group is not group or item.is_alone:
                    break
                if item.request is not request and not _are_alike(item, request):
                    break
                if (call := item.call) is not None:
                    if call.is_passed or call.request is None or call.withdrawn:
                        break
                    call.range, call.task, call.is_ranged = into, task_number(call.number), True
                elif self._cancelled_from is not None and self._is_cancelled(item):
                    break
                items.append(queue.popleft())
                size += item.size + ITEM_BYTES + (item.request is not request and _own_function_bytes(item, request))
        return items

    async def _watch(self) -> None:
        """End the ranges that wait for a slot in vain, and keep stalled futures from staying in the script."""
        since_s, count = self._thread.loop.time(), self._job.workers
        while self._queue or self.ranges.all:
            await asyncio.sleep(WATCH_S)
            if not self._queue:
                self.ranges.close_all(only_waiting=True)
            if not (self._job.is_local or all(each.client for each in self.ranges.live)):
                self._job.channels.look_for_new()
            if not self._queue or self._recent[1] > since_s:
                since_s, count = self._thread.loop.time(), self._job.workers
            elif self._thread.loop.time() >= since_s + STALL_S:
                since_s = self._thread.loop.time()
                for each in itertools.islice(self._queue, count := min(2 * count, len(self._queue))):
                    if isinstance(each, Item) and each.group.pace.has_futures:
                        each.is_alone = True
            self.send()
        self._is_watching = False

    def release(self) -> bool:
        """End the ranges if no call needs them, because the script is ending. Return whether such ranges are left."""
        if self._queue or self.ranges.item_count:
            return False
        self.ranges.close_all()
        return bool(self.ranges.all)

    # --- The session's thread: what comes back ---

    def deliver(self, items: Sequence[Item], found: Sequence[bytes]) -> None:
        self._recent = items[0].request.setup, self._thread.loop.time()
        if again := self._answers.deliver(items, found):
            for each in list(self.ranges.live):  # A new range gets a version that has the header.
                self.ranges.close(each, cuts=True)
            self.put_back(again)

    def put_back(self, items: Sequence[Item]) -> None:
        with self._thread.lock:
            for item in items:
                if (call := item.call) is not None:
                    call.range, call.task, call.begun = None, 0, call.begun or item.has_run
        self._queue.extendleft(reversed(items))

    def as_call(self, item: Item, *, is_leaving: bool = False) -> Call[Any]:
        """Return the ordinary call for an item. If that `is_leaving`, its outcome is going to come from the call."""
        call = item.call = item.call or ItemCall(self._open.owner, item)
        if is_leaving:
            self._singles[call], call.range = item, None
            call.is_ranged = call.stand_in is not None
            item.group.pace.singles += 1
            if call.is_internal:
                self._open.add(call)
        return call

    def on_task_end(self, call: Call[Any], end: End) -> None:
        """Measure the function of a call whose task has ended."""
        if (item := self._singles.get(call)) is None or end.state == "killed" or is_lapsed(end):
            return
        pace, has_files = item.group.pace, self._runner.is_serial and self._runner.files.are_in(end)
        if TOOK not in end.values or has_files or (pace.has_futures and "reported" in end.values):
            pace.measure_unfit()
            return
        pace.result_bytes = end.size
        pace.measure(1, int(end.values[TOOK]) / 1e6, self._job.workers)
        if pace.is_quick:
            self._recent = item.request.setup, self._thread.loop.time()

    def on_call_end(self, call: Call[Any]) -> None:
        if (item := self._singles.pop(call, None)) is None:
            return
        item.group.pace.singles -= 1
        if call.is_internal:
            item.has_run, error = item.has_run or not call.cancelled(), None if call.cancelled() else call.exception()
            error = CancelledError() if call.cancelled() else error
            item.end(call.result() if error is None else None, error, call.task)
            self._answers.announce([item])
        if self._queue:
            self._thread.soon(self.send)

    # --- The session's thread: cancelling and killing ---

    def _is_cancelled(self, item: Item) -> bool:
        if item.group.pace.has_futures:
            return item.call is None or item.call.withdrawn or item.call.request is None
        is_late = self._cancelled_from is not None and item.number >= self._cancelled_from
        return (item.group.is_cancelled or is_late) and not item.has_run

    def _drop_cancelled(self) -> None:
        queue, dropped, error = self._queue, [], CancelledError()
        while queue and isinstance(item := queue[0], Item) and self._is_cancelled(item):
            queue.popleft()
            if not item.group.pace.has_futures:
                item.end(None, error)
                dropped.append(item)
        self._answers.announce(dropped)

    def _cancel_all(self) -> None:
        with self._thread.lock:
            numbers = [call.number for call in self._open.calls if not call.is_internal]
        spared = sorted([*numbers, *(item.number for item in self._pending())])[: self._job.workers]
        self._cancelled_from = spared[-1] + 1 if spared and self._job.is_local else 0
        singles = [call for call, item in self._singles.items() if call.is_internal and self._is_cancelled(item)]
        self._runner.cancellation.cancel_soon(singles)
        self.send()

    async def _cut_all(self) -> None:
        await self.ranges.cut(each for each in self.ranges.all if each.items)

    def _stop(self, group: ItemGroup, calls: Sequence[Call[Any]], kills: bool) -> None:
        some = [each for each in self.ranges.all if any(item.group is group for item in each.items)]
        self._thread.in_background(self._stop_items(some, group, kills))
        for call in [*calls, *self._singles_of(group)] if kills else ():
            if not call.done():
                self.kill(call)
        self.send()

    async def _stop_items(self, some: list[Range], group: ItemGroup, kills: bool) -> None:
        await self.ranges.cut(some)
        for each in some if kills else ():
            if each.items and each.items[0].group is group:
                self._job.calls.kill(each.task)

    async def _recall(self, calls: Iterable[Call[Any]]) -> None:
        """Bring those of the calls back into the queue that their ranges have not started."""
        self._pauses += 1
        try:
            await self.ranges.cut({call.range: None for call in calls if call.range is not None})
        finally:
            self._thread.later(CANCELLING_S, self._resume)

    def _resume(self) -> None:
        self._pauses -= 1
        self.send()

    def kill(self, call: Call[Any]) -> None:
        if call.range is None:
            self._runner.kill(call)
        else:
            self._thread.transfer(self._kill_in_range(call))

    async def _kill_in_range(self, call: Call[Any]) -> None:
        await self._recall([call])
        if call.range is None:
            self._runner.kill(call)
            return
        self._job.calls.kill(call.range.task)
        if len(call.range.items) > 1:  # Its client is silent, and the others are going to be sent again.
            self._runner.reject_killed(call)

    def _pending(self) -> list[Item]:
        """Return the unfinished items without futures."""
        ranged = (item for each in self.ranges.all for item in each.items)
        entries = [*self._queue, *ranged, *self._singles.values(), *itertools.chain(*self._incoming)]
        return [it for it in entries if isinstance(it, Item) and it.value is PENDING and not it.group.pace.has_futures]

    def fail_all(self, reason: str) -> None:
        """Fail the unfinished items, because the session is broken and accepts no more."""
        items = self._pending()
        self.ranges.forget()
        self._answers.spool.close()
        for emptied in (self._queue, self._singles, self._incoming):
            emptied.clear()
        for item in items:
            self._open.explain(error := self._open.failure(f"{item} has no outcome: {reason}"), item)
            item.end(None, error)
        self._answers.announce(items)


def _needs_task(item: Item) -> bool:
    """A call whose future is an argument gets a task, so that the next call need not wait for the script."""
    return item.is_alone or (item.call is not None and item.call.is_passed)


def _are_alike(item: Item, request: Any) -> bool:
    return item.request.table is request.table and item.request.setup == request.setup


def _own_function_bytes(item: Item, request: Any) -> int:
    return 0 if item.request.function is request.function else len(item.request.function.data) * 4 // 3


def _is_independent(call: Call[Any]) -> bool:
    """Return whether a call needs no slot and no other call's result, so that it need not wait in the queue."""
    request = call.request
    if request is None or request.options["cores"]:
        return False
    return not any(isinstance(each, Call) for each in request.inputs.values())

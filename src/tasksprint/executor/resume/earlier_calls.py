"""Takes over the calls that earlier scripts have sent under the Executor's name.

The outcome of such a call is *held*, with its files, until one of these happens:

1. This script submits an equal call, its *successor*. That is pickled as usual, but waits for the earlier call's
   report. If the report holds, the earlier call is *delivered*, which applies and records it, and the successor gets
   its result. Otherwise the earlier call is dropped, and the successor is sent. Calls that need it wait until then.
2. This script shows that the call's code has changed, or one of the futures among its arguments is dropped. The call is
   then *dropped*: it is killed, and no later script delivers it.
3. The script asks for all futures, or shuts down. The remaining calls are then delivered as they end.

A call that has worked in place has changed its files already, so only its result is held.
"""

import asyncio
import os
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from time import time_ns
from typing import Any, NamedTuple

from tasksprint.executor.futures import Call
from tasksprint.executor.outcomes import RecordFailed
from tasksprint.executor.resume import file_states
from tasksprint.executor.resume.changes import Parts
from tasksprint.executor.resume.dependencies import Dependencies, Uses
from tasksprint.executor.resume.file_states import current_stamp_of
from tasksprint.executor.resume.record import UNKNOWN_PYTHON, Record
from tasksprint.executor.resume.runs import Run
from tasksprint.executor.resume.seeded import Draws
from tasksprint.executor.resume.sender import Sender, SenderState
from tasksprint.executor.resume.sent_calls import DROPPED, OPEN, Sent
from tasksprint.executor.resume.tickets import OTHER_ARGUMENT, Desk, EarlierTicket, Ticket
from tasksprint.executor.session import Session
from tasksprint.submitter.caller_job import End
from tasksprint.trees.scope import is_below_any
from tasksprint.worker.uses import facts
from tasksprint.worker.uses.facts import APPENDED, OUTPUTS, READ, Fact, Report

FAILED = "the call of an earlier script has no result"
NOT_APPLIED = "the files of an earlier script's call cannot be applied"


class Successor(NamedTuple):
    ticket: Ticket
    on_decided: Callable[[str], None]  # It takes the reason why the call runs, or "".
    submitted_ns: int


class Earlier:
    """One call of an earlier script."""

    def __init__(self, ticket: EarlierTicket, parts: Parts) -> None:
        self.ticket, self.sent, self.parts = ticket, ticket.row, parts
        self.call: Call[Any] | None = None  # None unless the cluster has it.
        self.is_running = False
        self.end: End | None = None  # It is set together with the report.
        self.report: Report | None = None
        self.is_wanted = False  # Whether this script has found its entry.
        self.is_checked = False  # Whether its report has held for the successor before its files were applied.
        self.is_delivered, self.is_dropped = False, self.sent.state == DROPPED
        self.successor: Successor | None = None
        self.waiting: Call[Any] | None = None  # The successor's future, until it has the result or is sent.
        self.dependents: list[Earlier] = []  # The calls that have got this one's future.

    @property
    def is_held(self) -> bool:
        """Whether its task has ended, and it has been neither delivered nor dropped."""
        return self.end is not None and self.call is not None and not (self.is_delivered or self.call.done())


class EarlierCalls:
    """Implements `named_calls.Holder`. It belongs to the session's thread, except where a heading says otherwise."""

    def __init__(self, run: Run, session: Session) -> None:
        self._run, self._session = run, session
        self._record: Record = run.record
        session.named.holder, session.runner.takes_over = self, self._takes_over
        # These are filled before the Executor takes calls:
        self._by_task: dict[int, Earlier] = {}
        self._by_id: dict[bytes, Earlier] = {}
        self._by_function = defaultdict[str, list[Earlier]](list)
        # The user's threads remove from these:
        self._by_key: dict[bytes, Earlier] = {}
        self._former: dict[bytes, int] = {}  # Legacy: the tasks of release 0.7, by key.
        # The user's threads add to these:
        self._claimed: dict[object, tuple[Earlier, Successor]] = {}  # By the successor's ticket, until it starts.
        self._digests: set[bytes] = set()  # Those of this script's functions.
        # The session's thread:
        self._former_tickets: dict[int, Any] = {}
        self._damaged: set[int] = set()
        self._versions = defaultdict[str, list[Parts]](list)  # This script's, by the function's name.
        self._ended: list[Earlier] = []  # In the order in which their files are applied.
        self._reading: asyncio.Task[None] | None = None
        self._is_released = False

    # --- The user's threads ---

    def on_function(self, name: str, digest: bytes, parts: Parts) -> None:
        """Note a function that this script is about to submit."""
        if name in self._by_function and digest not in self._digests:
            self._digests.add(digest)
            self._session.thread.post(self._on_version, name, parts)

    def claim(self, ticket: Ticket, count: Callable[[str], None], *, is_found: bool) -> bool:
        """Return whether a call that has been looked up waits for an earlier one. If so, `count` is called later."""
        if (earlier := self._by_key.pop(ticket.key, None)) is None:
            return False
        if is_found or earlier.sent.state != OPEN or self._session.named.find(earlier.sent.task) is None:
            is_own = is_found and ticket.id == earlier.sent.id
            self._session.thread.post(self._deliver_or_drop, earlier, is_own)
            return False
        self._claimed[ticket] = earlier, Successor(ticket, count, time_ns())
        return True

    def former_call(self, ticket: Ticket) -> Call[Any] | None:
        """Legacy: return the future of an equal call that release 0.7 has sent, unless it is known to have failed."""
        if not self._former:
            return None
        key = next(filter(self._former.__contains__, ticket.former.values()), ticket.key)
        if (task := self._former.pop(key, None)) is None or (call := self._session.named.find(task)) is None:
            return None
        earlier: Any = call.ticket
        has_failed = call.done() and (call.cancelled() or call.exception() is not None)
        if has_failed or earlier is None or earlier.after != ticket.after:
            call.ticket = None
            return None
        ticket.id, earlier.successor = earlier.id, ticket
        return call

    # --- Attaching ---

    def load(self, job: str, first_task: int) -> None:
        rows = self._record.sent(job, first_task)
        shared, desks = {key: value for key, _, _, value in rows if type(value) is dict}, dict[bytes, Desk]()
        for key, python, task, value in rows:
            if python == UNKNOWN_PYTHON:
                self._load_former(key, task, value)
            elif type(value) is tuple and (sent := Sent(*value)).sender in shared and sent.parts in shared:
                if sent.sender not in desks:
                    desks[sent.sender] = self._desk_of(Sender(**shared[sent.sender]))
                self._add(Earlier(EarlierTicket(desks[sent.sender], sent), shared[sent.parts]))
            elif type(value) is not dict:
                self._damaged.add(task)

    def _load_former(self, key: bytes, task: int, details: bytes) -> None:
        from tasksprint.legacy.digests_0_7.record_inputs import FormerTicket

        if (ticket := FormerTicket(self._record, key, details)).has_same_files:
            self._former_tickets[task], self._former[key] = ticket, task

    def _desk_of(self, sender: Sender) -> Desk:
        """Return a desk that only records. It never compares, and its tickets bring their draws."""
        state, scope = SenderState(sender), self._session.directory.scope
        dependencies = Dependencies(self._record, state, scope, bool, sender.sent, sender.began_ns)
        dependencies.is_lent = self._session.files.lent_root
        return Desk(self._run, self._record, dependencies, Draws({}, has_seed=False, position=None), None)

    def _add(self, earlier: Earlier) -> None:
        sent = earlier.sent
        self._by_task[sent.task] = earlier
        if earlier.is_dropped:
            return
        if (replaced := self._by_key.get(sent.key)) is not None:  # The call was sent again.
            replaced.is_dropped = True
        self._by_key[sent.key] = self._by_id[sent.id] = earlier
        self._by_function[sent.function].append(earlier)
        for argument in filter(None, map(self._by_id.get, sent.after)):
            argument.dependents.append(earlier)

    def hold(self, call: Call[Any], *, is_running: bool) -> Callable[[End], None] | None:
        call.ticket = self._former_tickets.pop(call.task, None)
        earlier = self._by_task.get(call.task)
        if call.task in self._damaged or (earlier is not None and earlier.is_dropped):
            self._session.named.discard(call, is_running=is_running)
            return lambda _: None
        if earlier is None:
            return None
        earlier.call, earlier.is_running = call, is_running
        call.ticket = earlier.ticket if earlier.sent.state == OPEN else None
        self._session.runner.after(call, partial(self._advance_all, [earlier, *earlier.dependents]))
        return partial(self._on_end, earlier)

    # --- Reports ---

    def _on_end(self, earlier: Earlier, end: End) -> None:
        earlier.is_running = False
        self._reading = self._session.thread.transfer(self._read(earlier, end, self._reading))

    async def _read(self, earlier: Earlier, end: End, previous: asyncio.Task[None] | None) -> None:
        """Enter the news in a report, whatever becomes of its call, because the worker's later reports lack them."""
        pickled = await self._session.runner.pickled_value(end) if earlier.sent.state == OPEN else None
        report = None if pickled is None else facts.split(pickled)[1]
        del pickled
        if previous is not None:
            await previous
        if report is not None:
            with suppress(RecordFailed):  # It fails again with the call's result.
                earlier.ticket.uses_in(report._replace(own=[], used=[]))
        earlier.end, earlier.report = end, report
        self._ended.append(earlier)
        self._advance(earlier)

    # --- Calls without a successor ---

    def _on_version(self, name: str, parts: Parts) -> None:
        """Drop what has changed between the earlier first version of a function and this script's first one.

        A script may have several versions, as in a loop over a global. So the rest has to wait for `release`.
        """
        self._versions[name].append(parts)
        calls = [each for each in self._by_function[name] if not each.is_dropped]
        if len(self._versions[name]) == 1 and calls and all(_changed(each.parts, parts) for each in calls):
            changed = _changed(calls[0].parts, parts)
            self._drop([each for each in calls if any(each.parts.get(it) == old for it, old in changed.items())])

    def release(self) -> None:
        self._is_released = True
        self._drop([
            each for name, versions in self._versions.items() for each in self._by_function[name]
            if each.successor is None and all(_changed(each.parts, it) for it in versions)
        ])  # fmt: skip
        ended, self._ended = self._ended, []
        self._advance_all(ended)

    def _deliver_or_drop(self, earlier: Earlier, is_wanted: bool) -> None:
        if is_wanted:
            earlier.is_wanted = True
            self._advance(earlier)
        else:
            self._drop([earlier])

    def _deliver(self, earlier: Earlier) -> None:
        assert earlier.call is not None
        assert earlier.end is not None
        earlier.is_delivered = True
        self._session.runner.conclude(earlier.call, earlier.end)

    def _drop(self, calls: list[Earlier]) -> None:
        """Drop the calls and all that have got their futures."""
        dropped = []
        while calls:
            if not (earlier := calls.pop()).is_dropped:
                earlier.is_dropped = True
                dropped.append(earlier)
                calls += earlier.dependents
        with suppress(RecordFailed):  # It fails again with the next result.
            for earlier in dropped:
                earlier.ticket.drop()
            self._record.commit()
        # A call would fail, and be reported as such, if one of its arguments were killed first.
        for earlier in sorted(dropped, key=lambda each: -each.sent.task):
            if earlier.call is not None:
                self._session.named.discard(earlier.call, is_running=earlier.is_running)
            self._session.thread.post(self._advance, earlier)

    # --- Calls with a successor ---

    def _takes_over(self, call: Call[Any]) -> bool:
        if (claimed := self._claimed.pop(call.ticket, None)) is None:
            return False
        earlier, successor = claimed
        assert earlier.call is not None
        earlier.successor, earlier.waiting = successor, call
        self._session.named.replace(earlier.call)
        # With a task, the call does not keep the script from ending.
        self._session.runner.wait(call, earlier.sent.task if earlier.is_running else 0)
        self._session.runner.after(call, partial(self._advance, earlier))
        self._advance(earlier)
        return True

    def _advance(self, earlier: Earlier) -> None:
        """Take the next step for a call, if one is due."""
        if self._session.open_calls.broken:  # Its calls have failed here, but continue for the next script.
            return
        if earlier.waiting is not None:
            try:
                self._advance_successor(earlier, earlier.waiting)
            except RecordFailed as error:
                self._session.open_calls.reject(earlier.waiting, error)
        elif earlier.is_held and (earlier.is_wanted or self._is_released) and not self._awaits_arguments(earlier):
            self._deliver(earlier)

    def _advance_all(self, calls: list[Earlier]) -> None:
        for each in calls:
            self._advance(each)

    def _awaits_arguments(self, earlier: Earlier) -> bool:
        """Return whether one of the futures that the call has got is about to be delivered or dropped."""
        return any(
            each.waiting is not None or (self._is_released and each.call is not None and not each.call.done())
            for each in filter(None, map(self._by_id.get, earlier.sent.after))
        )

    def _advance_successor(self, earlier: Earlier, call: Call[Any]) -> None:
        assert earlier.call is not None
        assert earlier.successor is not None
        if call.done() or call.withdrawn:  # The user has cancelled or killed it.
            self._decide(earlier, FAILED)
        elif self._awaits_arguments(earlier):
            return
        elif earlier.ticket.after != earlier.successor.ticket.after:
            self._decide(earlier, OTHER_ARGUMENT)
        elif earlier.is_dropped or (earlier.call.done() and _has_failed(earlier.call)):
            self._decide(earlier, FAILED if earlier.call.files_error is None else NOT_APPLIED)
        elif earlier.call.done():
            self._decide(earlier, "" if earlier.is_checked else self._difference(earlier))
        elif earlier.is_held:
            if reason := self._difference(earlier):
                self._decide(earlier, reason)
            else:
                earlier.is_checked = True
                self._deliver(earlier)

    def _decide(self, earlier: Earlier, reason: str) -> None:
        """Give the successor the earlier call's result, or send it for a reason."""
        session, successor, call, earlier.waiting = self._session, earlier.successor, earlier.waiting, None
        assert successor is not None
        assert call is not None
        assert earlier.call is not None
        successor.on_decided(reason)
        if reason:
            successor.ticket.reason = reason
            if earlier.call.done() and not earlier.call.cancelled():
                session.files.failures.forget(earlier.call.exception())
            self._drop([earlier])
            session.runner.send_instead(call)
        else:
            successor.ticket.id = earlier.sent.id
            session.runner.resolve_like(call, earlier.call)
        session.thread.post(self._advance_all, earlier.dependents)

    def _difference(self, earlier: Earlier) -> str:
        """Return why the result is not what the successor would give, or ""."""
        report, successor, call = earlier.report, earlier.successor, earlier.waiting
        if report is None or earlier.end is None:
            return FAILED
        assert successor is not None
        assert call is not None
        uses = earlier.ticket.recorded or earlier.ticket.uses_in(report)
        # The outputs of a recorded call would be compared with those of the run's other calls, which are incomplete.
        inputs = uses._replace(own=[each for each in uses.own if each[0] not in OUTPUTS], feeders=())
        is_due = not earlier.is_delivered and self._session.files.are_in(earlier.end)
        is_copied = call.request is not None and call.request.files is not None
        return (
            successor.ticket.difference(inputs, report.worker, earlier.sent.id)
            or next(self._lost_outputs(uses, has_change=is_due), "")
            or next(self._later_inputs(successor, inputs, report.worker) if is_copied else iter(()), "")
        )

    def _lost_outputs(self, uses: Uses, *, has_change: bool) -> Iterator[str]:
        """Compare what the call has written, except for the change that is yet to be applied."""
        scope = self._session.directory.scope
        for fact in uses.own:
            if fact[0] not in OUTPUTS:
                continue
            path = scope.absolute(fact[1])
            if has_change and (is_below_any(path, scope.roots) or self._session.files.lent_root(path)):
                continue
            if ending := _difference_of_output(fact, os.fsencode(path)):
                yield f"{os.fsdecode(fact[1])} {ending}"

    def _later_inputs(self, successor: Successor, uses: Uses, worker: int) -> Iterator[str]:
        """A copy would have the files as they were at the submission, and the script may have changed them since."""
        for kind, name, _ in successor.ticket.used(uses, worker):
            if kind == READ and name not in self._run.outputs.settled:
                stamp = current_stamp_of(os.fsencode(self._session.directory.scope.absolute(name)))
                if stamp is not None and stamp.is_file and stamp.changed_ns > successor.submitted_ns:
                    yield f"{os.fsdecode(name)} {file_states.CHANGED}"


def _changed(old: Parts, new: Parts) -> Parts:
    return {text: digest for text, digest in old.items() if new.get(text, digest) != digest}


def _has_failed(call: Call[Any]) -> bool:
    return call.cancelled() or call.exception() is not None


def _difference_of_output(fact: Fact, path: bytes) -> str:
    kind, _, state = fact
    if kind != APPENDED:
        return file_states.difference(path, state)
    start, end, digest = state
    return "" if digest and facts.digest_of(path, start, end) == digest else file_states.CHANGED

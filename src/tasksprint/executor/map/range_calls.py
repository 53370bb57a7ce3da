"""The calls that run the items of a `map` on the cluster, and the delivery of their results and errors to the items.

A call runs either one item or a *range* of consecutive items.
"""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call, CallOwner, CallRequest
from tasksprint.executor.map.items import Item
from tasksprint.executor.options import DEFAULTS
from tasksprint.executor.pickling.pickles import Owner, Pickled, plain, travelling
from tasksprint.executor.runtime.returned_files import ReturnedFiles
from tasksprint.executor.runtime.task_builder import seed_of
from tasksprint.pickling import blobs, unpickling
from tasksprint.trees.headers import MustRepeat
from tasksprint.view.vocabulary import calls_label, tries_text
from tasksprint.worker.map import range_journal, ranges


class ItemsCall(Call[Any]):
    """A task that runs either one item of a `map`, as an ordinary call, or several consecutive items (a range)."""

    def __init__(self, owner: CallOwner, items: list[Item], request: CallRequest) -> None:
        super().__init__(owner, items[0].number, items[0].group.name, request)
        self.group = items[0].group
        # The session's thread:
        self.items = items  # The items that the task is still responsible for.
        # The number of items at the start of the task whose results were already read from the task's journal file and
        # delivered.
        self.skipped = 0
        # The name of the journal file, in which the node records each item's result or error as it goes. It is "" if
        # the task has only one item.
        self.journal = request.journal
        self.begun, self.ticket = items[0].has_run, None if self.journal else items[0].ticket
        self.sent_s = 0.0


def single_request(item: Item, short_s: float) -> CallRequest:
    """Return the request for an item that is sent in a task of its own."""
    arguments = item.arguments if isinstance(item.arguments, Pickled) else plain((item.arguments, {}))
    return replace(item.request, arguments=arguments, short_s=short_s)


def range_request(items: Sequence[Item], seed: int, journal: str, limit_s: float) -> CallRequest:
    """Return the request for a task that runs several items. `seed` is the Executor's seed."""
    shared = items[0].request
    seeds = [seed_of(seed, item.number, item.ticket) for item in items]
    arguments = [each if type(each := item.arguments) is tuple else each.blob for item in items]  # type: ignore[union-attr]
    pickled = plain((seeds, arguments))
    pickled.given = shared.arguments.given
    # Reset the options, so that the cluster never retries a task with several items as a whole. Instead, a failed item
    # that has retries left is sent again in a task of its own.
    options = {**DEFAULTS, "prints": shared.options["prints"]}
    label = calls_label("call", [item.number for item in items])
    as_range = journal, limit_s, shared.options["retries"] > 0
    return replace(shared, arguments=pickled, options=options, as_range=as_range, label=label)


def without_checkpoint(found: list[Any], items: Sequence[Item], owner: Owner, *, has_crashed: bool) -> list[Any]:
    """Return a range's outcomes. If a checkpoint follows them, give it to the item that has failed."""
    if not (found and type(found[-1]) is tuple and found[-1][0] == range_journal.SAVED):
        return found
    *outcomes, (_, saved, _) = found
    for item in items[len(outcomes) - (not has_crashed) :][:1]:
        item.request, item.is_alone = replace(item.request, checkpoint=travelling(plain(saved), owner)), True
    return outcomes


def record(items: Sequence[Item], found: Sequence[Any]) -> None:
    """Enter the results of items without files in the record of `resume=`. Raises RecordFailed."""
    last = None
    for item, outcome in zip(items, found, strict=False):
        if item.ticket is not None and type(outcome) is tuple and outcome[0] == blobs.VALUE:
            last = item.ticket
            last.add(*outcome[1:])
    if last is not None:
        last.commit()


def apply_outcome(
    item: Item, outcome: tuple[Any, ...], call: ItemsCall, files: ReturnedFiles, *, is_local: bool
) -> bool:
    """Deliver the pickled result or error that `call` produced for one item. Return whether the item has ended.

    If the item has not ended, this function has prepared it to be sent again, and the caller must requeue it.
    """
    kind, pickled, buffers = outcome
    kind, where = kind[:1], kind[1:]
    item.has_run = True
    # The machine that got the item lacks something that the item needs. Send the item again in a task of its own, which
    # the cluster can move to another machine.
    if kind == ranges.UNFIT and not is_local:
        item.is_alone = True
        return False
    if kind != blobs.VALUE and _use_retry(item):
        return False
    if where:
        arrival = call.arrival if where == ranges.IN_PIECE else files.stage(memoryview(buffers.pop()))
        result = (item.ticket, pickled, buffers) if item.ticket is not None and kind == blobs.VALUE else None
        try:
            undelivered = files.commit(arrival, item, result, may_repeat=lambda: True)
        except MustRepeat:
            return False
        if undelivered is not None:
            outcomes.add_cause(undelivered, kind, pickled, buffers)
            item.end(None, undelivered, call.task)
            return True
    try:
        value = unpickling.loads(pickled, buffers)
        error = None if kind == blobs.VALUE else outcomes.exception(value)
    except BaseException as fault:  # Unpickling runs user code, which may raise anything.
        value, error = None, outcomes.unloadable(item, fault)
    if error is not None:
        files.explain(error, item)
    item.end(value, error, call.task)
    return True


def crash_of(item: Item, error: str) -> Exception | None:
    """Return the exception for the item that was running when its task failed, or None if it has a retry left."""
    item.has_run = True
    return None if _use_retry(item) else outcomes.failure(item, error)


def failure_after_retries(item: Item, error: str) -> Exception:
    """Return the exception for an item that has failed for good in a task of its own.

    The number of tries in the message is corrected to include the item's earlier failures in shared tasks.
    """
    own = item.request.options["retries"] + 1
    return outcomes.failure(item, error.replace(tries_text(own), tries_text(own + item.tries)))


def _use_retry(item: Item) -> bool:
    """Use up one of the item's retries and return True, or return False if the item has no retries left."""
    options = item.request.options
    if not options["retries"]:
        return False
    item.request = replace(item.request, options={**options, "retries": options["retries"] - 1})
    item.tries += 1
    item.is_alone = True
    return True

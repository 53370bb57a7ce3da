"""`Scheduler`, the base class of a user's scheduler, and the delivery of events to its handlers.

Every event reaches its handler once and in order, with three exceptions:

- The outcome of a task that the scheduler has killed is dropped.
- The outcomes of gathered tasks are held back until all tasks in the group have ended.
- Nothing is delivered after `finish` or `fail`.

A saved state has `self.random`, the open tasks, the gathered groups and every attribute of `self`.
"""

from __future__ import annotations  # `inspect.signature` would fail on the names that are imported only for types.

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from tasksprint.sdk import task_options
from tasksprint.sdk.answers import Answers
from tasksprint.sdk.plain import dumps
from tasksprint.sdk.tasks import Task

if TYPE_CHECKING:
    from random import Random


class Scheduler:
    """The base class of a scheduler, the program that decides which tasks a job runs.

    Subclass it, define `init`, and override the other handlers that you need. Handlers are called one at a time, and
    respond by calling methods such as `start_task` and `finish`. Every coordinator runs an instance, so handlers must
    be deterministic: they must not read files, the clock or unseeded random numbers. See docs/sdk.md for a guide.

    Parameters:
        ordered: A class keyword, as in `class Mine(Scheduler, ordered=True)`. If true, task outcomes are delivered in
            the order in which the tasks were started, and there are no client events or timers. The job's result then
            cannot depend on which task finished first.
    """

    ordered = False
    _tasksprint: _Inside

    def __init_subclass__(cls, *, ordered: bool | None = None, **rest: Any) -> None:
        super().__init_subclass__(**rest)
        if ordered is not None:
            cls.ordered = ordered

    def __new__(cls, *_: Any, **__: Any) -> Scheduler:
        scheduler = super().__new__(cls)
        object.__setattr__(scheduler, "_tasksprint", _Inside())
        return scheduler

    vars(__new__)["__wrapped__"] = lambda cls: None  # `help` shows this signature. Only a subclass may take arguments.

    # --- Handlers, which subclasses override -----------------------------------------------------------------

    def init(self, args: Any) -> None:
        """Handle the start of the job. This is the first handler called, and every scheduler must define it.

        Parameters:
            args: The job's arguments as submitted, such as `{"count": 10}` for `count=10`.

        Raises:
            NotImplementedError: The subclass does not override this method.
        """
        raise NotImplementedError(f"{type(self).__name__} does not define init(self, args)")

    def task_done(self, task: Task, values: dict[str, Any]) -> None:
        """Handle a task that has succeeded. By default, do nothing.

        Parameters:
            task: The task, which equals the one that `start_task` returned.
            values: The decoded pieces of the result that the task's `keys` named.
        """

    def task_failed(self, task: Task, error: str) -> None:
        """Handle a task that has used up its retries, or whose prerequisite has failed. By default, fail the job.

        Parameters:
            task: The task, which equals the one that `start_task` returned.
            error: The reason for the failure.
        """
        self.fail(f"{task.name} (task {task.number}) failed: {error}")

    def client_joined(self, client: str) -> None:
        """Handle a client that has joined the cluster. By default, do nothing.

        Clients that are already present are reported right after `init`. Ordered schedulers do not get this event.

        Parameters:
            client: The client's id, which can be used as a label to run a task on that client.
        """

    def client_dead(self, client: str) -> None:
        """Handle a client that has left the cluster or has died. By default, do nothing.

        Its tasks are reassigned automatically. Ordered schedulers do not get this event.

        Parameters:
            client: The client's id.
        """

    def timer(self, name: str) -> None:
        """Handle a timer that has expired. By default, do nothing.

        Parameters:
            name: The name that was passed to `set_timer`.
        """

    def message(self, value: Any) -> None:
        """Handle a message that was sent to the running job with `tasksprint send`. By default, do nothing.

        Parameters:
            value: The message, decoded from JSON.
        """

    # --- Decisions, which handlers call ------------------------------------------------------------------------

    def start_task(
        self,
        name: str,
        args: dict[str, Any] | None = None,
        *,
        prerequisites: Iterable[tuple[Task, str]] = (),
        keys: Iterable[str] = (),
        replicas: int = 1,
        retries: int = 3,
        timeout_s: float | None = None,
        cores: int = 1,
        labels: Iterable[str] = (),
        side_effects: bool = False,
        memory: int | str = 0,
        cache: str = "",
        quorum: int = 1,
        same_processor: bool = False,
        gpus: int = 0,
        limit: tuple[str, int] | None = None,
    ) -> Task:
        """Start one call of the node's task `name`.

        The options from `replicas` on are described in docs/task-options.md.

        Parameters:
            name: The name of a task that the node program defines.
            args: The keyword arguments of the task. They must be representable as JSON.
            prerequisites: Pieces of other tasks' results, written `other["key"]`. The task receives them as positional
                arguments, in this order.
            keys: The pieces of the result that `task_done` receives.
            replicas: How many clients run the task at the same time. Without a quorum, the first result counts.
            retries: How often the task is retried after it has failed.
            timeout_s: The time limit of one attempt, in seconds.
            cores: How many slots the task occupies.
            labels: Labels that its client must have.
            side_effects: Whether the task must never run on two machines at the same time.
            memory: The most memory that it may use, in bytes or as a string such as "4G".
            cache: A version of the task. If a task with the same name, arguments and version has completed in any job
                with the same node command, its result is reused, even if the code has changed. The task's seed then
                depends only on these three.
            quorum: How many of the replicas must agree on the pieces that `keys` names.
            same_processor: Whether a quorum compares only results from the same kind of processor, since different
                kinds may round differently.
            gpus: How many GPUs it gets for itself. `CUDA_VISIBLE_DEVICES` names them.
            limit: A name and a count, such as `("db", 4)`. At most that many tasks with this name in their limit run
                at a time in the cluster.

        Returns:
            The task, which can be indexed to name the pieces of its result.

        Raises:
            TypeError: An argument has the wrong type.
            ValueError: An option is out of range, or `args` cannot be represented as JSON.
            RuntimeError: `finish` or `fail` has already been called.
        """
        if args is not None and not isinstance(args, dict):
            raise TypeError(
                f"start_task({name!r}): args must be a dict of keyword arguments, not {type(args).__name__}"
            )
        sdk = self._tasksprint
        options = {
            "cores": cores, "memory": memory or 0, "gpus": int(gpus or 0), "labels": labels or (), "retries": retries,
            "timeout_s": timeout_s, "side_effects": side_effects, "cache": str(cache or ""), "replicas": replicas,
            "quorum": quorum, "same_processor": same_processor and quorum != 1, "limit": limit,
        }  # fmt: skip
        text = "" if options == task_options.DEFAULTS else _options_json(name, options)
        started = sdk.answers.start(name, args, prerequisites, keys, text)
        sdk.live.add(started.number)
        return started

    def kill_task(self, task: Task) -> None:
        """Cancel a task. Its outcome is not delivered, and the tasks that depend on it fail.

        Parameters:
            task: A task that `start_task` returned.
        """
        sdk = self._tasksprint
        if task.number in sdk.live:
            sdk.live.discard(task.number)
            sdk.killed.add(task.number)
            group = sdk.groups.pop(task.number, None)
            if group is not None:
                group.waiting.discard(task.number)
                sdk.touched.append(group)
        sdk.answers.kill(task.number)

    def release(self, task: Task) -> None:
        """Allow a task's result to be deleted before the job ends.

        The scheduler must not refer to the task's pieces afterwards.

        Parameters:
            task: A task that `start_task` returned.
        """
        self._tasksprint.answers.release(task.number)

    def set_timer(self, name: str, delay_s: float) -> None:
        """Arrange for `timer(name)` to be called after a delay. Setting the same name again reschedules the timer.

        Parameters:
            name: The name to pass to `timer`.
            delay_s: The delay in seconds of cluster time, from 0 to 1e9.

        Raises:
            RuntimeError: The scheduler is ordered, so its decisions must not depend on time.
            TypeError: `name` is not a non-empty string.
            ValueError: The delay is out of range.
        """
        if self.ordered:
            raise RuntimeError("an ordered scheduler cannot use timers, because its decisions must not depend on time")
        self._tasksprint.answers.set_timer(name, delay_s)

    def finish(self, values: Any = None, files: Iterable[tuple[Task, str]] | dict[str, tuple[Task, str]] = ()) -> None:
        """End the job successfully, and send its result to the submitter. No handler is called afterwards.

        Parameters:
            values: The job's result, which must be representable as JSON.
            files: The pieces to deliver as output files. Pass a list of `task["key"]`, or a dict such as `{"name.csv":
                task["key"]}` to choose the file names.

        Raises:
            TypeError: An entry of `files` is not a piece, or a file name is not a non-empty string.
            ValueError: `values` cannot be represented as JSON.
        """
        self._tasksprint.answers.finish(values, files)

    def publish(self, value: Any) -> None:
        """Send an intermediate value to the commands and programs that are following the job.

        Parameters:
            value: The value, which must be representable as JSON.

        Raises:
            ValueError: The value cannot be represented as JSON.
        """
        self._tasksprint.answers.publish(value)

    def fail(self, error: str) -> None:
        """End the job as failed. No handler is called afterwards.

        Parameters:
            error: The reason, which is shown to the submitter.
        """
        self._tasksprint.answers.fail(error)

    def gather(self, tasks: Iterable[Task]) -> None:
        """Hold back the outcomes of some tasks until all have ended, then deliver them in order of task number.

        The scheduler's decisions then do not depend on which of the tasks ended last.

        Parameters:
            tasks: The tasks to group. Those that were killed, or whose outcome was already delivered, are ignored.

        Raises:
            ValueError: One of the tasks already belongs to a group.
        """
        sdk = self._tasksprint
        group = Group()
        for task in tasks:
            if task.number in sdk.groups:
                raise ValueError(f"{task!r} was already passed to gather()")
            if task.number in sdk.live:
                group.waiting.add(task.number)
        for number in group.waiting:
            sdk.groups[number] = group

    # --- Deterministic randomness and time ---------------------------------------------------------------------

    @property
    def random(self) -> Random:
        """A random generator seeded from the job's seed. Every instance of the scheduler gets the same numbers."""
        sdk = self._tasksprint
        if sdk.random is None:
            from random import Random

            sdk.random = Random(sdk.seed)
        return sdk.random

    @property
    def seed(self) -> int:
        """The job's seed."""
        return self._tasksprint.seed

    @property
    def now(self) -> float:
        """The cluster time of the current event, in seconds."""
        return self._tasksprint.now_ms / 1000


class Group:
    """The tasks of one `gather()` call.

    `waiting` holds the numbers of the tasks that have not ended. `held` holds the undelivered outcomes of the tasks
    that have ended.
    """

    __slots__ = ("held", "waiting")

    def __init__(self) -> None:
        self.waiting: set[int] = set()
        self.held: dict[int, dict[str, Any]] = {}


class _Inside:
    """The SDK's own state in a scheduler, kept separate from the user's attributes."""

    answers: Answers

    def __init__(self) -> None:
        self.seed = 0
        self.now_ms = 0
        self.random: Random | None = None
        self.live: set[int] = set()  # Tasks whose outcome has not arrived yet.
        self.killed: set[int] = set()  # Killed tasks, whose outcome is dropped when it arrives.
        self.groups: dict[int, Group] = {}
        # Groups of gathered tasks from which `kill_task` has removed a task. They may now be ready for delivery.
        self.touched: list[Group] = []
        self.outside_loss: Callable[[], str] = str  # See `OutsideState.loss`.


def deliver(scheduler: Scheduler, event: dict[str, Any]) -> None:
    """Pass one event to the matching handler of the scheduler."""
    sdk = scheduler._tasksprint
    sdk.now_ms = event.get("now", sdk.now_ms)
    sdk.answers.begin(event["seq"])
    kind = event["event"]
    if kind in ("task_done", "task_failed"):
        _deliver_outcome(scheduler, event)
    elif sdk.answers.finished:
        return
    elif kind == "init":
        scheduler.init(event["args"])
    elif kind == "timer":
        scheduler.timer(event["name"])
    elif kind == "message":
        scheduler.message(event["value"])
    elif kind == "client_joined":
        scheduler.client_joined(event["client"])
    elif kind == "client_dead":
        scheduler.client_dead(event["client"])
    while sdk.touched:
        _deliver_group(scheduler, sdk.touched.pop(0))


def _deliver_outcome(scheduler: Scheduler, event: dict[str, Any]) -> None:
    sdk = scheduler._tasksprint
    number = event["task"]
    if number in sdk.killed:
        sdk.killed.discard(number)
        return
    sdk.live.discard(number)
    group = sdk.groups.pop(number, None) if sdk.groups else None
    if group is None:
        _call_outcome_handler(scheduler, event)
        return
    group.waiting.discard(number)
    group.held[number] = event
    _deliver_group(scheduler, group)


def _deliver_group(scheduler: Scheduler, group: Group) -> None:
    """Deliver a group's outcomes in order of task number, if all of its tasks have ended.

    Each outcome is recorded as the cause of the tasks that its handler starts.
    """
    if group.waiting:
        return
    answers = scheduler._tasksprint.answers
    for number in sorted(group.held):
        answers.cause = number
        _call_outcome_handler(scheduler, group.held.pop(number))
    answers.cause = 0


def _call_outcome_handler(scheduler: Scheduler, event: dict[str, Any]) -> None:
    if scheduler._tasksprint.answers.finished:
        return
    task = Task(event["task"], event["name"])
    if event["event"] == "task_done":
        scheduler.task_done(task, event["values"])
    else:
        scheduler.task_failed(task, event["error"])


def _options_json(name: str, options: dict[str, Any]) -> str:
    """Validate a task's options, and return those that differ from their defaults as fields of a JSON object."""
    defaults = task_options.DEFAULTS
    changes = {option: value for option, value in options.items() if value != defaults[option]}
    try:
        checked = task_options.updated(defaults, changes)
    except (TypeError, ValueError) as error:
        raise type(error)(f"start_task({name!r}): {error}") from None
    # A long list of decisions is split into several lines by its size in bytes, and scheduler instances that run
    # different releases must split it at the same places. Legacy: the JSON text must therefore be as long as in release
    # 0.2, so also write the options that release 0.2 writes even when they have their default values.
    written = list(changes)
    if not changes.keys().isdisjoint(("replicas", "retries", "cores", "timeout_s", "labels", "side_effects")):
        written += ["replicas", "retries", "cores"]
    if "quorum" in changes:
        written.append("same_processor")
    return "".join(f',"{option}":{dumps(checked[option])}' for option in dict.fromkeys(written))

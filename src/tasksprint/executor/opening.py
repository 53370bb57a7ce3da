"""Checks the arguments of a new Executor, and creates its backend, its session and the parts that submit to it."""

import math
import os
import secrets
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tasksprint.api.connect import resolve_address
from tasksprint.basics.once import Once
from tasksprint.executor import dask_pools, script_exit
from tasksprint.executor.caller_code import main_module
from tasksprint.executor.caller_code.context import Preparation
from tasksprint.executor.caller_code.requirements import ENVIRONMENT, Requirements
from tasksprint.executor.defaults import DefaultGrace, DefaultRequirements, DefaultSeed
from tasksprint.executor.files.arguments import Lists
from tasksprint.executor.ranges.pace import WORKER_CALLS_MIN
from tasksprint.executor.requests import Requests
from tasksprint.executor.runtime.backends import Backend, LocalBackend, RemoteBackend
from tasksprint.executor.runtime.early_start import EarlyStart
from tasksprint.executor.seeds import ScriptSeeds
from tasksprint.executor.session import Session
from tasksprint.executor.settings import ExecutorSettings, check_name, check_place
from tasksprint.executor.submission import Submission
from tasksprint.programs.cores import available_cores

if TYPE_CHECKING:
    from tasksprint.api.cluster import Cluster
    from tasksprint.executor.actors.creation import Actors

AnyPath = str | os.PathLike[str]
CLUSTER_NUMBERS = 1_024  # How many numbers of workers a pool on a cluster counts as having used.
_numbers_used = 0


def open_executor(
    address: str | Cluster | None,
    early: EarlyStart | None,
    *,
    name: str,
    resume: AnyPath | None,
    max_workers: int | None,
    seed: int | None,
    initializer: Callable[..., object] | None,
    initargs: tuple[Any, ...],
    max_tasks_per_child: int | None,
    environment: Mapping[str, str] | None,
    requirements: AnyPath | Sequence[AnyPath],
    files: Sequence[AnyPath] | None,
    outputs: Sequence[AnyPath] | None,
    state: str,
    grace_s: float,
    coordinators: int,
    folder: AnyPath | None,
    cluster: str | None,
    secret_file: AnyPath | None,
) -> tuple[Submission, Once[Actors], Preparation]:
    """Start the session. `Executor` documents the arguments and the exceptions."""
    check_place(address, cluster=cluster, secret_file=secret_file, coordinators=coordinators, folder=folder)
    main_module.redirect()
    preparation = Preparation(environment, Requirements(requirements), max_tasks_per_child, state)
    preparation.seeds = ScriptSeeds() if isinstance(seed, DefaultSeed) else None
    chosen_seed = None if seed is None or isinstance(seed, DefaultSeed) else int(seed)
    if seed is None:
        if name:
            raise ValueError("seed=None cannot be used with a name, because a later script must use the same seed")
        seed = secrets.randbits(63)
    check_name(name, address, folder)
    paths: dict[str, Any] = {"lists": Lists.checked(files, outputs), "is_on_this_machine": address is None}
    resumer = None
    if resume is not None:
        from tasksprint.executor.resume.resumer import Resumer

        resumer = Resumer(resume, preparation, (initializer, initargs), chosen_seed)
    if address is None:
        workers = max_workers or available_cores()
        settings = ExecutorSettings(name, seed, workers=workers, grace_s=math.inf, **paths)
        kept = None if folder is None else Path(folder).absolute()
        backend: Backend = LocalBackend(workers, coordinators, kept, preparation.environment, early)
    else:
        workers = max_workers or 0
        resolved = resolve_address(address, cluster, secret_file)
        if isinstance(requirements, DefaultRequirements) and resolved.has_scripts_packages:
            preparation.requirements = Requirements(ENVIRONMENT)
        backend = RemoteBackend(resolved)
        dask_pools.install()
        settings = ExecutorSettings(
            name, seed, workers=workers, in_flight_max=workers, grace_s=grace_s,
            outlasts_close=not isinstance(grace_s, DefaultGrace), **paths,
        )  # fmt: skip
    if not name:  # Its workers outlive the script.
        preparation.numbers_before = _take_numbers(workers if address is None else CLUSTER_NUMBERS)
    session = Session(backend, settings)
    if resumer is not None:
        resumer.attach(session)
    session.start()
    script_exit.sessions.add(session)
    if address is not None and session.job.is_own:
        resolved.users[session] = script_exit.close_early
    try:
        if address is not None or name:
            session.opened.result()  # Report connection problems now instead of at the first call.
        requests = Requests(
            session.data, preparation, session.data.spool, session.directory, session.has_former_entries
        )
        # Calls cannot share a task in a named Executor, which needs one task for each future, nor
        # with `max_tasks_per_child`, because a worker counts tasks and not calls.
        sends_ranges = not name and (max_tasks_per_child is None or max_tasks_per_child >= WORKER_CALLS_MIN)
        submission = Submission(session, requests, is_local=address is None, sends_ranges=sends_ranges)
        submission.resumer = resumer
        if resumer is not None:
            resumer.watch(requests.contexts)
        if initializer is not None:
            requests.initialize_with(initializer, initargs)
    except BaseException:
        session.close(wait=True, at_once=True)
        raise
    return submission, Once(partial(_new_actors, session, requests)), preparation


def _take_numbers(count: int) -> int:
    """`multiprocessing` numbers the workers of all pools of a script in turn, and programs seed them by that."""
    global _numbers_used
    _numbers_used += count
    return _numbers_used - count


def _new_actors(session: Session, requests: Requests) -> Actors:
    from tasksprint.executor.actors.creation import Actors

    return Actors(session.residents(), requests)

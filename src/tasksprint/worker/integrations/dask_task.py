"""The node's side of the Dask integration, which runs tasks of a Dask graph as a call."""

import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from tasksprint.observer.muting import unobserved
from tasksprint.worker import running
from tasksprint.worker.integrations.task_seeds import reseed

NO_CHECKPOINTS = "Dask merges tasks, so they cannot have their own checkpoints; use Executor.submit for this function"


class NotShared(Exception):
    """A Dask task uses a directory of the caller that is not visible on this machine. The first argument is its path.

    If a task has an absolute path into the script's directory, which is copied to another one, the second is the error.
    """


@dataclass(slots=True)
class Deferred:
    """A Dask task, or a step of a fused one, whose value is the whole result of a call.

    An input may itself be a `Deferred`. Cache keys depend on the pickle of this class, so its fields must not change.
    """

    task: Callable[[dict[Any, Any]], Any]
    inputs: dict[Any, Any]
    seed: int | None = None
    # The inode number of each directory that the task uses.
    directories: Mapping[str, int] = field(default_factory=dict)
    # A list that holds the task's result as its only element. It is empty until the task has run.
    result: list[Any] = field(default_factory=list)

    def compute(self) -> Any:
        if not self.result:
            check_directories(self.directories)
            inputs = {key: each.compute() if isinstance(each, Deferred) else each for key, each in self.inputs.items()}
            self.inputs = {}  # Drop the inputs, so that a chain of tasks frees its intermediate results early.
            if self.seed is not None:
                reseed(self.seed)
            self.result.append(self.task(inputs))
        return self.result[0]


class Runner:
    """The callable that runs a `Bundle` or a `Deferred`. It is named after its tasks, for errors and the dashboard."""

    def __init__(self, name: str) -> None:
        self.__qualname__ = name

    error_for_path = NotShared

    def __call__(self, work: Any) -> Any:
        with running.without_checkpoints(NO_CHECKPOINTS, mutes=True):
            return work.compute()


def check_directories(directories: Mapping[str, int]) -> None:
    """Raise NotShared unless each path has the given inode number on this machine, or leads to a copy."""
    for path, inode in directories.items():
        if inode_of(path) != inode and not running.has_copy_at(path):
            raise NotShared(path)


@unobserved()
def inode_of(path: str) -> int | None:
    """Return the inode number of `path`, or None on error. The number is the same on all machines that mount the file
    system.
    """
    try:
        return os.stat(path).st_ino
    except OSError:
        return None


def concrete(value: Any) -> Any:
    """Turn an iterator into a list. The steps of a fused bag task pass iterators, which cannot be pickled."""
    return list(value) if isinstance(value, Iterator) else value

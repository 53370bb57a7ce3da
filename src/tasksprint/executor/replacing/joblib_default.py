"""The joblib backend that takes the place of loky, which is joblib's default."""

from typing import Any

from joblib import cpu_count, parallel
from joblib.parallel import FallbackToBackend, SequentialBackend

from tasksprint.executor.integrations.joblib_backend import TasksprintBackend
from tasksprint.executor.replacing import placement
from tasksprint.executor.replacing.placement import Placement


class ReplacedBackend(TasksprintBackend):
    """As with loky, a loop without `n_jobs` stays in this process."""

    default_n_jobs = 1

    def __init__(
        self, nesting_level: int | None = None, inner_max_num_threads: int | None = None, **options: Any
    ) -> None:
        super().__init__(nesting_level, inner_max_num_threads, **options)
        self._placement = placement.current() or Placement({})
        self._keywords = {**self._placement.settings, **options}

    def __reduce__(self) -> Any:
        return parallel.LokyBackend, (self.nesting_level,)

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        return super().effective_n_jobs(self._size(n_jobs))

    def configure(
        self, n_jobs: int | None = 1, parallel: Any = None, prefer: Any = None, require: Any = None, **options: Any
    ) -> int:
        if n_jobs in (None, 1):
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        settings = {**self._placement.settings, **options}
        workers = super().configure(self._size(n_jobs), parallel, prefer, require, **settings)
        self._placement.is_used = True
        return workers

    def _size(self, n_jobs: int | None) -> int | None:
        is_machines = n_jobs != 1 and n_jobs == cpu_count() and self._placement.settings.get("address") is not None
        return -1 if is_machines or self._placement.is_all_slots(n_jobs) else n_jobs


def install() -> None:
    if (loky := parallel.BACKENDS.get("loky")) is parallel.LokyBackend:

        def create(*arguments: Any, **options: Any) -> Any:
            return (loky if placement.current() is None else ReplacedBackend)(*arguments, **options)

        parallel.BACKENDS["loky"] = create

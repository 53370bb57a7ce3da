"""Makes `ProcessPoolExecutor` and `multiprocessing`'s `Pool`, and their subclasses, create our classes instead.

Each gets a `__new__`, which returns an instance of a subclass. It stays for good, because Python cannot restore a class
whose `__new__` has been deleted, and has no effect outside `replace_pools`.
"""

import functools
import multiprocessing
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures.process import ProcessPoolExecutor
from multiprocessing.pool import ThreadPool
from types import CodeType, FunctionType
from typing import Any

from tasksprint.executor import dask_pools
from tasksprint.executor.executor import Executor
from tasksprint.executor.pool.pool import Pool
from tasksprint.executor.replacing import placement
from tasksprint.executor.replacing.placement import Placement

_PROVIDED = {"_max_workers", "_broken"}, {"_processes", "_pool", "_ctx", "_state"}


class ReplacedExecutor(Executor):
    """An Executor with the constructor of `ProcessPoolExecutor`."""

    _placement: Placement

    def __init__(
        self,
        max_workers: int | None = None,
        mp_context: Any = None,
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        *,
        max_tasks_per_child: int | None = None,
    ) -> None:
        context = mp_context or multiprocessing.get_context(None if max_tasks_per_child is None else "spawn")
        size = None if self._placement.is_all_slots(max_workers) else max_workers
        super().__init__(
            max_workers=size,
            initializer=initializer,
            initargs=tuple(initargs),
            max_tasks_per_child=max_tasks_per_child,
            **self._placement.arguments(context.get_start_method()),
        )
        self._max_workers = max_workers or self.slots
        self._start = {"max_workers": size, "initializer": initializer, "initargs": tuple(initargs)}

    def _scheduler(self) -> Callable[..., Any] | None:
        return None if self._placement.settings.get("address") is None else self._compute

    def _compute(self, graph: Any, keys: Any, **options: Any) -> Any:
        """Use a new Executor with the mirror, because the graph may need globals that spawned workers lack."""
        settings: dict[str, Any] = {**self._placement.settings, **self._start, "resume": None}
        with Executor(**settings) as executor:
            return executor(graph, keys, **options)


@dask_pools.scheduler_for.register(ReplacedExecutor)
def _scheduler_for(pool: ReplacedExecutor) -> Callable[..., Any] | None:
    return pool._scheduler()


class ReplacedPool(Pool):
    """A Pool with the constructor of the standard one."""

    _placement: Placement

    def __init__(
        self,
        processes: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        maxtasksperchild: int | None = None,
        context: Any = None,
    ) -> None:
        size = None if self._placement.is_all_slots(processes) else processes
        arguments = self._placement.arguments((context or multiprocessing.get_context()).get_start_method())
        super().__init__(size, initializer, initargs, maxtasksperchild, **arguments)


@functools.cache
def install() -> None:
    _intercept(ProcessPoolExecutor, ReplacedExecutor, Executor, _PROVIDED[0])
    _intercept(ThreadPool.__base__, ReplacedPool, (Pool, ThreadPool), _PROVIDED[1])


def _intercept(standard: Any, ours: type, exempt: Any, provided: set[str]) -> None:
    @functools.wraps(standard.__init__)  # `inspect.signature` prefers `__new__`.
    def create(cls: type, *_: Any, **__: Any) -> Any:
        place = placement.current()
        if place is None or issubclass(cls, exempt):
            return super(standard, cls).__new__(cls)
        if name := _private_part(cls, standard, provided):
            place.kept[f"{cls.__module__}.{cls.__qualname__}"] = name
            return super(standard, cls).__new__(cls)
        made: Any = object.__new__(ours if cls is standard else _combined(cls, ours))
        vars(made)["_placement"] = place
        return made

    standard.__new__ = staticmethod(create)


@functools.cache
def _combined(subclass: type, ours: type) -> type:
    """Return a class in which `super()` leads from the program's subclass to ours."""
    return type(subclass)(subclass.__name__, (subclass, ours), {"__module__": __name__})


def _private_part(cls: type, standard: type, provided: set[str]) -> str:
    """Return a name of the standard pool's own that a subclass, or a method that was added to it, depends on."""
    stored = vars(standard)["__init__"].__code__.co_names
    private = {it for it in (*vars(standard), *stored) if it.startswith("_") and not it.endswith("__")} - provided
    members = [(name, it) for base in cls.__mro__[: cls.__mro__.index(standard)] for name, it in vars(base).items()]
    members += [("", it) for it in vars(standard).values() if _is_added(it, standard)]
    used = {it for name, each in members for it in (name, *_names_in(each))}
    if standard.__name__ in used and "__init__" in used:  # It calls the constructor without `super`.
        return "__init__"
    return min(used & private, default="")


def _is_added(member: object, standard: type) -> bool:
    return type(member) is FunctionType and member.__globals__.get("__name__") != standard.__module__


def _names_in(member: object) -> Iterator[str]:
    inner = getattr(member, "__func__", None) or getattr(member, "fget", None) or member
    if isinstance(code := getattr(inner, "__code__", inner), CodeType):
        yield from code.co_names
        for each in code.co_consts:
            yield from _names_in(each)

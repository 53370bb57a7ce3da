"""How a call is to be run: what `Executor.options` takes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from numbers import Real
from operator import index
from typing import Any, TypedDict

from tasksprint.limits import CORES_MAX, GPUS_MAX, LABELS_MAX, RETRIES_MAX
from tasksprint.sdk.sizes import in_bytes


class CallOptions(TypedDict, total=False):
    """The keywords of `Executor.options`."""

    cores: int
    memory: int | str
    retries: int
    timeout_s: float | None
    labels: Sequence[str]
    cache: str
    gpus: int
    prints: bool


@dataclass(frozen=True, slots=True)
class Options:
    cores: int = 1
    memory: int | str = 0  # bytes, or "4G"; 0: no limit
    retries: int = 0  # also of exceptions; a machine that dies is none
    timeout_s: float | None = None  # of one try
    labels: Sequence[str] = ()
    cache: str = ""  # a version of the function: an equal call that was made before is not made again
    gpus: int = 0  # CUDA_VISIBLE_DEVICES names them to the call
    prints: bool = False  # what the call prints is printed here, too, while it runs

    def __post_init__(self) -> None:
        """TypeError and ValueError for what makes no sense: later, the cluster would refuse all calls with it."""
        for name in ("cores", "retries", "gpus"):
            object.__setattr__(self, name, whole(name, getattr(self, name)))
        if not isinstance(self.cache, str):
            raise TypeError(f'cache={self.cache!r}: a version of the function, such as cache="v1"')
        if isinstance(self.labels, str):
            raise ValueError(f"labels is a list of names: labels=[{self.labels!r}]")
        if not 0 <= self.cores <= CORES_MAX:
            raise ValueError(f"cores={self.cores}: 0 to {CORES_MAX}")
        if not 0 <= self.gpus <= GPUS_MAX:
            raise ValueError(f"gpus={self.gpus}: 0 to {GPUS_MAX}")
        if not 0 <= self.retries <= RETRIES_MAX:
            raise ValueError(f"retries={self.retries}: 0 to {RETRIES_MAX}")
        if self.timeout_s is not None and not (isinstance(self.timeout_s, Real) and self.timeout_s > 0):
            raise ValueError(f"timeout_s={self.timeout_s!r}: more than 0, or None for no limit")
        if not all(isinstance(label, str) for label in self.labels):
            raise TypeError(f"labels={self.labels!r}: a list of names")
        if len(self.labels) > LABELS_MAX:
            raise ValueError(f"{len(self.labels)} labels, at most {LABELS_MAX}")
        object.__setattr__(self, "memory", in_bytes(self.memory))

    def changed(self, options: Mapping[str, Any]) -> Options:
        """These, but for those that are given."""
        known = [field.name for field in fields(self)]
        for name in options.keys() - known:
            raise TypeError(f"options() has no {name!r}; it has {', '.join(known)}")
        return replace(self, **options)


def whole(name: str, value: Any) -> int:
    try:
        return index(value)
    except TypeError:
        raise TypeError(f"{name}={value!r}: a whole number") from None

"""GPUs, represented as labels so that neither placement nor the log needs to know about them.

A client with two GPUs has the labels `gpus:1` and `gpus:2`. A task that needs two GPUs requests `gpus:2`.

A MIG instance counts as a GPU, but a task with several GPUs gets only whole ones. So a client with one whole GPU and
seven instances has only `gpus:1`, and its *inventory* `gpus:1+7`, which no task requests.
"""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

_LABEL = "gpus:"
_INVENTORY = re.compile(rf"{_LABEL}([0-9]+)\+([0-9]+)")


class Inventory(NamedTuple):
    """The GPUs of a client, including those that its actors hold."""

    whole: int
    instances: int = 0

    @property
    def total(self) -> int:
        return self.whole + self.instances

    def most(self, held: int = 0) -> int:
        """Return how many GPUs one task can get. Only the client knows whether the `held` ones are whole."""
        return max(self.whole - held, min(1, self.total - held))

    def labels(self, held: int = 0) -> list[str]:
        own = [f"{_LABEL}{self.whole}+{self.instances}"] if self.instances else []
        return [*(f"{_LABEL}{number}" for number in range(1, self.most(held) + 1)), *own]


def offered(count: int, instances: int = 0) -> list[str]:
    """Return the labels of a client that has `count` GPUs, some of which may be MIG instances."""
    return Inventory(count - instances, instances).labels()


def inventory(labels: Sequence[str], held: int = 0) -> Inventory:
    """Return the GPUs of a client that has these labels while its actors hold some."""
    found = next(filter(None, map(_INVENTORY.fullmatch, labels)), None)
    return Inventory(int(found[1]), int(found[2])) if found else Inventory(wanted(labels) + held)


def asked(count: int) -> list[str]:
    """Return the labels of a task that needs `count` GPUs."""
    return [f"{_LABEL}{count}"] if count else []


def wanted(labels: Iterable[str]) -> int:
    """Return the number of GPUs that a task with these labels needs, or that one task can get from such a client."""
    numbers = [label.removeprefix(_LABEL) for label in labels if label.startswith(_LABEL)]
    return max((int(number) for number in numbers if number.isdecimal()), default=0)


def others(labels: Iterable[str]) -> list[str]:
    """Return the labels that do not stand for GPUs."""
    return [label for label in labels if not label.startswith(_LABEL)]

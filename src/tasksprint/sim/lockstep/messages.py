"""The messages between the simulator, the fork server and a puppet."""

from typing import Any, NamedTuple

# A request to the other side: the name of one of its handlers, followed by the arguments.
Request = tuple[Any, ...]

# The variable with the virtual time at which a puppet's machine has last booted.
BOOTED_US = "SIMULATED_BOOTED_US"


class Launch(NamedTuple):
    """How to start a puppet."""

    main: str  # The module whose function `main` the puppet runs. It returns the exit code.
    arguments: tuple[Any, ...]
    folder: str
    environment: dict[str, str]
    entropy: str  # The seed of the random numbers that the main thread draws.
    timing: str  # The seed of everything else that is arbitrary, such as the order in which threads run.
    now_us: int
    temporary_folder: str
    plant: tuple[str, str] | None = None  # A module, and the name of the deliberate bug that its `planted` activates.
    constants: tuple[tuple[str, str, int], ...] = ()  # The limits that this run has changed; see `Patch.constants`.


class Step(NamedTuple):
    """Lets a puppet run."""

    now_us: int
    events: list[Request]


class Blocked(NamedTuple):
    """Reports that all threads of a puppet are blocked."""

    wake_us: int | None  # The time at which the first timeout expires, if there is one.
    requests: list[Request]

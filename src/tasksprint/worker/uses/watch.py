"""What a script tells its workers about the uses that it wants to know of."""

from collections.abc import Sequence
from typing import Any, NamedTuple


class Watch(NamedTuple):
    """It travels as a plain tuple, which stored calls contain."""

    scope: tuple[Any, ...]  # The script's `Scope`.
    own: Sequence[str]  # The directories of TaskSprint's own files on the script's machine.
    kernel: str  # What tells the script's machine from others, or "" on a local cluster.

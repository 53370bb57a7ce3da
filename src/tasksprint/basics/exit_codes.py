"""The exit codes of commands. Those of the daemons tell a supervisor whether to restart them."""

from typing import Final

STOPPED: Final = 0  # The daemon was asked to stop, or a client has left the cluster.
FAILED: Final = 1  # This includes conditions that may pass, such as a network that is not up. Wrong options give 2.
DIVERGED: Final = 3  # The coordinator's state differs from the majority's, or it cannot apply the log.
REMOVED: Final = 4  # A coordinator was removed, or a client has lost its access. The daemon must not be restarted.


class CommandError(Exception):
    """An error that ends a command with its message, and with `code`: 2 for invalid input, otherwise 1."""

    def __init__(self, message: str, code: int = 1) -> None:
        super().__init__(message)
        self.code = code

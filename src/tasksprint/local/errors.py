"""The error type of local clusters."""

from tasksprint.basics.exit_codes import CommandError


class LocalError(CommandError):
    """A local cluster cannot start or continue. The message is one line, and `code` is the command's exit code."""

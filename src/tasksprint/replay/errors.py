"""The exception that this package raises for errors that a user can act on."""

from tasksprint.basics.exit_codes import CommandError


class ReplayError(CommandError):
    """A task's history cannot be read, or the task cannot be run again."""

"""The exception that this package raises for errors that a user can act on."""

from tasksprint.basics.exit_codes import CommandError


class MapError(CommandError):
    """The run cannot start or continue."""

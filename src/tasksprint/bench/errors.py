"""The exceptions of the benchmarks."""

from tasksprint.basics.exit_codes import CommandError


class BenchmarkError(CommandError):
    """A benchmark could not produce a measurement. The message says why."""

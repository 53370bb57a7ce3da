"""Says what this process runs, for the code that several kinds of processes share."""

is_worker = False  # Whether it runs the calls of an Executor.
is_exec = False  # Whether it runs the program of `tasksprint exec`, whose user has options instead of arguments.

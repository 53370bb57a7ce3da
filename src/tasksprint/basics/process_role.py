"""Says whether this process runs the calls of an Executor, for the code that the script shares with its workers."""

is_worker = False

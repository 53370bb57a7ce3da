"""The task with which an Executor ends its workers on one client, and gets what they have changed since their calls.

No node runs it. The client stops the job's idle workers, waits for them without a limit, and returns the files that
they and the job's earlier workers have left in the job's directory (see `worker.last_change`).
"""

NAME = "$modules"  # The rules of the replicated state know this name for an internal task.
# The arguments. The actors of a named Executor stay, unless their cluster stops too.
OF_CALLS, OF_ALL = b'{"ends":"workers"}', b'{"ends":"workers and actors"}'
# The pieces. CHANGES is the number of the pieces "0", "1", ... with a pack each. ERRORS is a list of texts.
CHANGES, ERRORS = "changes", "errors"
CHANGES_MAX = 256  # If a result has this many, another task must get the rest.


def is_task(name: str, arguments: bytes) -> bool:
    return name == NAME and arguments in (OF_CALLS, OF_ALL)

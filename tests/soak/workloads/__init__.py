"""The user's script, `python -m tests.soak.workloads FOLDER`. It repeats each workload in a thread of its own."""

EXECUTOR_KINDS = ("submit", "map", "range", "chain", "stored", "small", "large", "effect")
JOB_KINDS = ("job", "command")
STOP = "stop"  # The file whose appearance ends the workloads.

"""The data that an Executor has on the cluster."""

from tasksprint import limits

# Each release of results costs a log entry, so the results of garbage-collected futures are released in batches, once
# their number exceeds DROPPED or their size exceeds DROPPED_BYTES.
DROPPED, DROPPED_BYTES = 20_000, 4 * limits.MIB

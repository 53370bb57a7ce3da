"""Limits and timeouts that several modules share or that depend on each other.

The assertions at the end check the relations between them. Other constants are defined in the module that uses them.

Names end in their unit, such as ``_MS`` or ``_BYTES``. All values are integers, so that deterministic code needs no
floating point. "Cluster time" is the replicated clock. It advances only with *ticks*, which are log entries that the
leader appends periodically for this purpose.
"""

from typing import Final

KIB: Final = 1 << 10
MIB: Final = 1 << 20

# --- Versions ---
RELEASE: Final = (0, 9)  # The first two numbers of `tasksprint.__version__`.
# The version of the protocol between TaskSprint's own processes. Each new message type increases it.
WIRE_VERSION: Final = 3
WIRE_OLDEST: Final = 3  # The oldest protocol version that is still accepted.
NODE_PROTOCOL_VERSION: Final = 1  # The version of the JSON-lines protocol between a client and a node.
SCHEDULER_PROTOCOL_VERSION: Final = 1  # The version of the JSON-lines protocol between a coordinator and a scheduler.
JOURNAL_VERSION: Final = 1
SNAPSHOT_VERSION: Final = 2

# --- Times ---
TURN_MS: Final = 5  # A busy daemon yields to the event loop after this long, to serve its connections and timers.
# The interval at which the leader appends a tick, an operation that advances cluster time, to the log.
TICK_MS: Final = 100
# The longer interval between clock ticks in the log, used while nothing else is logged and no timer is about to expire.
TICK_IDLE_MS: Final = 180
TICK_STEP_MAX_MS: Final = 2 * TICK_MS  # The maximum amount by which one tick in the log can advance cluster time.
HEARTBEAT_MS: Final = 100  # The interval of the leader's heartbeats to its followers.
ELECTION_MS: Final = 500  # The default election timeout. Each follower waits between one and two times this long.
ELECTION_MAX_MS: Final = 10_000  # The largest election timeout that can be configured.
DISK_SLOW_MS: Final = 2_000  # A leader steps down if a disk write takes longer than this.
ALIVE_MS: Final = 300  # The interval of a client's heartbeats.
STALL_MS: Final = 10_000  # How long a client's heartbeat thread keeps sending while the event loop is stalled.
# By default, a client is declared dead after this much cluster time without a heartbeat.
CLIENT_TIMEOUT_MS: Final = 1_500
CLIENT_TIMEOUT_MIN_MS: Final = 1_500  # The smallest client timeout that can be configured.
CLIENT_TIMEOUT_MAX_MS: Final = 3_600_000  # The largest client timeout that can be configured.
# A client tries the next coordinator if the current one has sent no new reply for this long.
CLIENT_SWITCH_MS: Final = CLIENT_TIMEOUT_MIN_MS // 2
DRIFT_PERCENT: Final = 10  # The assumed maximum difference between the clock rates of two machines.
LEAVE_MS: Final = 2_000  # How long a client that is leaving waits for the cluster to confirm its departure.
STOP_MS: Final = 100  # The time allowed for a client to kill the processes of tasks with side effects.
# The leader answers a waiting request for changes (a long poll) after this long even if nothing has changed, to show
# that it is alive.
POLL_HELD_MS: Final = 500
# Under load, the followers that the leader does not need for a majority receive log entries in batches, at this
# interval.
SPARE_MS: Final = 20
# A follower delays applying committed entries by this long, so that it applies them in batches.
FOLLOW_MS: Final = 10
# The extra time that a follower waits before it wakes up just to apply committed entries. Normally the leader's next
# log entry wakes it sooner.
FOLLOW_WAIT_MS: Final = 240
WARM_MS: Final = 2_000  # A job gets standby schedulers on the followers once it has run for this much cluster time.
WARM_FEED_MS: Final = 50  # Events for standby schedulers are batched for this long.
# Under load, log operations, clients' task reports and writes are each batched for up to this long.
GATHER_MS: Final = 2
# How long a client collects reports of finished tasks before it sends them together. This applies only while the client
# has more tasks waiting than results to report.
REPORT_MS: Final = 50
NODE_REST_MS: Final = 1  # A client delays reading a node's output by this long while the node has enough work queued.
# If a client cannot run a job's program, it gets none of the job's tasks for this much cluster time. The backoff grows
# with each further failure.
PAUSE_MS: Final = 1_000
PAUSE_MAX_MS: Final = 60_000  # The longest backoff for a client that repeatedly fails to run a job's program.
# The period of cluster time within which at most HANDOVERS_MAX leaders may step down because of one job's scheduler.
HANDOVERS_MS: Final = 600_000
# How much cluster time a job waits for a dead client that has a checkpoint, or that alone could run its tasks. A longer
# client timeout adds to this time.
RETURN_MS: Final = 30_000
GRACE_S: Final = 600.0  # By default, an unnamed job ends when its caller has been silent for this long.
GRACE_MAX_S: Final = 10**12  # An infinite grace time (an Executor's `grace_s`) is sent as this value.
# After a task has failed on a client, it avoids that client for this much cluster time. Each further failure multiplies
# the time by ten.
SHUNNED_MS: Final = 60_000
SHUNNED_MAX_MS: Final = 6_000_000  # The longest time for which a task avoids a client on which it failed.
CANCEL_GRACE_MS: Final = 200  # A node has this long to answer `cancel` before its process group is killed.
# A node or scheduler program must send its `ready` message within this time after it starts. This time and the next
# grow with the cluster's timing options (see transport/timeouts.py).
START_MS: Final = 30_000
# A scheduler instance is restarted if it leaves an event unanswered for this long.
SCHEDULER_ANSWER_MS: Final = 60_000
# A message to a job that is sent again within this much cluster time is treated as a duplicate.
MESSAGE_MS: Final = 120_000
# How long, in cluster time, a finished job without outputs waits for its submitter to confirm that it has the answer.
FINISHING_MS: Final = 3_600_000
FETCH_STALL_MS: Final = 2_000  # A fetch fails if the serving client answers no ping for this long.
# A margin for comparing file timestamps with `time.time()`, needed because the timestamps come from a coarser clock.
CLOCK_STEP_S: Final = 0.02
# A stored file is hashed again before use if it was last verified longer ago than this, because it may have left the
# page cache.
FILE_FRESH_MS: Final = 30_000
# For a large file, the minimum number of milliseconds between two verifications is its size divided by this number.
# Hashing then takes at most 1% of the time.
REHASHED_BYTES_PER_MS: Final = 10_000
# When a client is asked for the result of an attempt that it does not know, it waits this long for the assignment to
# arrive.
FETCH_UNKNOWN_MS: Final = 2_000
# This and the other timeouts between processes hold for the default timing options (see transport/timeouts.py).
HANDSHAKE_MS: Final = 5_000
CONNECT_MS: Final = 2_000
# If a connection attempt hangs for this long, another starts in parallel, in case the network has recovered.
DIAL_AGAIN_MS: Final = 400
RECONNECT_MIN_MS: Final = 20
RECONNECT_MAX_MS: Final = 300
LINK_PING_MS: Final = 400  # A coordinator that sends to a peer pings it after this long without a reply.
LINK_SILENT_MS: Final = 1_000  # A coordinator reconnects to a peer that has not answered for this long.
# The idle time before TCP keepalive probes start. A dead connection is closed after three times this long.
KEEPALIVE_S: Final = 10
# The retry interval after the peer has refused the connection with a permanent error.
REFUSED_RETRY_MS: Final = 5_000
WAIT_WARNING_MS: Final = 1_000  # A coordinator that cannot vote yet logs the reason after this long.
LOG_REPEATS_MS: Final = 60_000  # The period within which a daemon logs at most LOG_REPEATS lines of one kind.
SUBMIT_MS: Final = 30_000  # A submitter gives up if no coordinator answers for this long.
# The submitter's timeout for a cluster that it started itself. On a busy machine, startup can take half a minute.
LOCAL_SUBMIT_MS: Final = 60_000

# --- Sizes ---
FRAME_BYTES: Final = 4 * MIB  # The maximum size of a frame on a connection.
SLOT_BYTES: Final = 1 * MIB  # The maximum size of a log entry that holds a batch of operations.
# The maximum size of one operation. An operation above SLOT_BYTES gets a log entry to itself.
OPERATION_BYTES: Final = 3 * MIB
LINE_BYTES: Final = 16 * MIB  # The maximum size of a JSON line from a node or a scheduler.
# The size of the chunks into which a scheduler's answer to an event is split for the log.
SCHEDULER_PART_BYTES: Final = 256 * KIB
# The default size limit for the pieces of a task's result that go through the log to the scheduler.
VALUES_BYTES: Final = 64 * KIB
# The highest size limit that can be set for the pieces that go to the scheduler. They must fit in one log entry.
VALUES_MAX_BYTES: Final = 1 * MIB - 64 * KIB
ARGS_BYTES: Final = 1 * MIB - 64 * KIB  # The maximum size of a task's arguments.
COMMAND_BYTES: Final = 32 * KIB  # The maximum combined size of a job's scheduler and node command lines.
SAVE_BYTES: Final = 8 * MIB  # The maximum size of a scheduler's saved state.
SAVE_PART_BYTES: Final = 256 * KIB  # The size of the chunks into which a scheduler's saved state is split.
PROGRAM_BYTES: Final = 8 * MIB  # The maximum size of a job's packed program files.
PROGRAM_CHUNK_BYTES: Final = 512 * KIB
SMALL_PIECE_BYTES: Final = 4 * KIB  # Clients transfer JSON pieces up to this size in batches, instead of one by one.
CHUNK_BYTES: Final = 512 * KIB  # The size of the chunks in which clients transfer a piece.
# A client sends a result of up to this size to its caller unasked: 256 KiB of data, and room for the pickle around it.
ANNOUNCED_BYTES: Final = 260 * KIB
OFFERED_BYTES: Final = 3 * MIB  # An upload of up to this size travels with its offer.
# The maximum number of bytes of a file that a client fetches from another client with one request.
BLOCK_BYTES: Final = 16 * MIB
# Reading from the network pauses while this much received file data has not been written to disk.
UNWRITTEN_BYTES: Final = 16 * MIB
# Pieces are hashed in blocks (leaves) of this size. Never change the size, because stored digests depend on it.
LEAF_BYTES: Final = 64 * KIB
LINK_BUFFER_BYTES: Final = 16 * MIB  # The maximum size of one connection's send buffer.
# No more tasks are placed on a client once the arguments of its attempts exceed this size. While it has free slots,
# the second limit applies.
ASSIGNED_BYTES: Final = 2 * MIB
ASSIGNED_MAX_BYTES: Final = LINK_BUFFER_BYTES // 2
# A scheduler can publish values to the processes that follow its job. The latest values are kept, up to this total
# size.
PUBLISHED_BYTES: Final = 256 * KIB
RESULT_CACHE_BYTES: Final = 16 * MIB  # The size of the result cache, which all jobs share.
CLIENT_CACHE_BYTES: Final = 10 << 30  # The default disk budget of each client for cached results that the log lacks.
# No more tasks of a job are placed once the events that its scheduler has not answered reach this total size.
EVENTS_BYTES: Final = 64 * MIB
DISK_LOW_BYTES: Final = 512 * MIB  # A coordinator logs a warning when its free disk space is below this.
# With less free disk space than this, a leader steps down and a client starts no task.
DISK_SHORT_BYTES: Final = 64 * MIB
# On a small disk, a client starts no task once less than 1/DISK_SHORT_PART of the disk is free. This threshold applies
# instead of DISK_SHORT_BYTES if it is lower.
DISK_SHORT_PART: Final = 20
# A disk with less free space than this counts as full, and a task that fails on it is not blamed for the failure.
DISK_FULL_BYTES: Final = 64 * KIB
# The maximum size of the data that is buffered for a child process that does not read its standard input.
UNACKNOWLEDGED_BYTES: Final = 2 * MIB  # A client pushes no more to a script until that has acknowledged some.
CHILD_BUFFER_BYTES: Final = 64 * MIB
# How much of its JSON results a client holds in memory before it spills them to disk.
RESULT_MEMORY_BYTES: Final = 256 * MIB
INLINE_HASH_BYTES: Final = 256 * KIB  # Files above this size are hashed in a thread.
JOURNAL_SEGMENT_BYTES: Final = 8 * MIB
RAM_DISK: Final = "/dev/shm"  # Temporary local clusters keep their journals in this file system, if it has room.
SNAPSHOT_EVERY_BYTES: Final = 4 * MIB  # A snapshot is taken after the log has grown by this much.
# A snapshot is also taken after this many state changes: about 10,000 small tasks, or 0.25 s of replay.
SNAPSHOT_EVERY_OUTCOMES: Final = 30_000
SNAPSHOT_EVERY_JOBS: Final = 200  # A snapshot is also taken after this many jobs have ended: about 0.1 s of replay.
KEPT_COPIES: Final = 2  # The number of clients that retain the outputs of an ended job, if the cluster has that many.
# The interval, in cluster time, at which the copies of each job's retained outputs are checked.
KEPT_CHECK_MS: Final = 10_000
KEPT_RETRY_MS: Final = 2_000  # The shorter check interval after a client could not store a job's retained outputs.
# If a client that holds retained outputs is gone for this much cluster time, another client makes a copy.
KEPT_AWAY_MS: Final = 60_000
SNAPSHOT_CHUNK_BYTES: Final = 512 * KIB
ENDED_JOBS_BYTES: Final = 256 * MIB  # The disk quota for a coordinator's records of ended jobs.
ENDED_JOBS_DAYS: Final = 90  # How long a coordinator keeps the record of an ended job.
ENDED_EXPIRY_INTERVAL_S: Final = 3_600  # The interval at which expired records are removed, even if no job ends.
ENDED_LISTED: Final = 500  # The maximum number of ended jobs listed in one reply.
# The maximum total size of the arguments and values of ended jobs in the replicated state.
ENDED_STATE_BYTES: Final = 4 * MIB
JOB_LOG_BYTES: Final = 8 * MIB  # How much of a job's printed output is stored on each machine.
TASK_LOG_BYTES: Final = 8 * MIB  # The maximum size of a job's task log on each machine.
# The maximum size of a job's task timings on each machine, enough for about half a million tasks. It is below
# LINE_BYTES.
TASK_TIMES_BYTES: Final = 15 * MIB
CLUSTER_LOG_BYTES: Final = 8 * MIB  # The size at which a local cluster's log is rotated. One earlier file is kept.
STDERR_TAIL_BYTES: Final = 4 * KIB  # How much of a program's stderr an error message shows.
ERROR_BYTES: Final = 8 * KIB  # An error message that goes through the log is truncated to this size.

# --- Counts ---
PART_ACTIONS: Final = 1_000  # The maximum number of actions in one chunk of a scheduler's answer.
EVENTS_UNANSWERED: Final = 100_000  # No more tasks of a job are placed while it has more unanswered events than this.
# The maximum number of events that a scheduler may receive if it cannot save its state. This is enough for a job of a
# million tasks.
EVENTS_WITHOUT_SAVE: Final = 1_500_000
EVENTS_WITHOUT_SAVE_BYTES: Final = 128 * MIB
SAVE_EVERY_EVENTS: Final = 5_000  # A scheduler that can save its state is asked to do so after this many events.
SCHEDULER_CRASHES: Final = 3  # A job fails if its scheduler crashes this many times on the same event.
CLIENT_STALLS: Final = 8  # A task fails if it has had to start again after this many stalls of its clients.
CLIENT_DEATHS: Final = 3  # A task fails if this many clients died while it was running or queued on them.
TIME_LIMIT_CHANCES: Final = 3  # A task fails when this many allocations have been too short for it.
RAISED_SUMMARY_CHARS: Final = 200  # The log holds this much of the exception of a call.
# A job fails after this many leaders stepped down within HANDOVERS_MS because they could not run its scheduler.
HANDOVERS_MAX: Final = 5
RUNNING_MAX: Final = 2_000  # The maximum number of running attempts that a client reports when it registers again.
# The maximum number of interrupted attempts that a task remembers. Their clients were declared dead, but may come back
# and still be running them.
INTERRUPTED_KEPT: Final = 8
CLIENTS_SHUNNED: Final = 5  # The maximum number of clients that a task avoids because it failed there.
# The maximum number of clients that one tick (the leader's periodic log entry) declares dead. A large cluster slows its
# heartbeats down by some factor, and multiplies this limit by the same factor.
DEATHS_PER_TICK: Final = 8
# For every this many clients in a cluster, the interval between a client's heartbeats grows by ALIVE_MS (see
# view/clients/pacing.py).
CLIENTS_PER_STRETCH: Final = 500
# The upper bound of a client's prefetch limit, which is the number of runnable attempts that may be assigned to it at
# once.
WINDOW_MAX: Final = 512
# A client is assigned enough tasks in advance to keep each of its slots busy for about this long.
WINDOW_WORK_MS: Final = 50
# A task whose inputs are larger than this waits for a free core on the client that holds the inputs, unless the
# transfer is short compared with the run time of the job's tasks.
MOVE_BYTES: Final = 16 * MIB
# The assumed transfer rate between clients. Moving a task's inputs counts as cheap if it takes less time than the job's
# tasks take to run.
MOVED_BYTES_PER_US: Final = 100
SLOW_TASK_LEAST_MS: Final = 1_000  # A task gets no speculative attempt until it has run for at least this long.
WAITING_PER_SLOT: Final = 64  # The number of attempts per slot that may wait on a client for their prerequisites.
ZERO_CORE_ATTEMPTS_MAX: Final = 64  # The maximum number of attempts with cores=0 on one client.
CLIENTS_REMEMBERED: Final = 1_000  # The number of dead clients that stay in the replicated state in any case.
TIMERS_MAX: Final = 10_000  # The maximum number of timers per job.
# The maximum number of refused connections logged per second, so that outsiders cannot fill the disk.
REFUSAL_WARNINGS_PER_S: Final = 10
# The cgroup limit on the total number of program processes of one client or coordinator.
SANDBOX_PROCESSES: Final = 4_096
NODE_NICE: Final = 5  # How much higher the nice value of a computing node is than that of its client.
NODE_QUEUE: Final = 64  # The maximum number of tasks (`run` messages) that a client queues on one node.
SLOTS_IN_FLIGHT: Final = 64  # The maximum number of log entries that are proposed but not yet chosen.
COORDINATOR_PORT: Final = 7101  # The port that a coordinator uses by default, if it is free.
TOKEN_LIFE_S: Final = 86_400  # The lifetime of the join token that a coordinator prints at startup.
DASK_TOKEN_LIFE_S: Final = 600  # That of a Dask worker's token. A client may start slowly from a network file system.
TOKENS_REVOKED: Final = 1_000  # The number of most recently revoked tokens that are remembered.
MEMBERS_WAIT_MS: Final = 10_000  # How long a membership change waits for the previous one to finish.
CAUGHT_UP_ENTRIES: Final = 16  # A new coordinator may become a voter once it is at most this many log entries behind.
# How many changes to a client's assignments are kept. A client that is further behind gets the full list.
CHANGES_KEPT: Final = 4_096
CHANGES_KEPT_S: Final = 5  # How long, in cluster time, changes to a live client's assignments are kept.
# The maximum number of reports of finished tasks, per job, that are held back until the results that those tasks read
# have been recorded.
PARKED_REPORTS: Final = 10_000
# The maximum number of task reports that a client sends in one batch. Coordinators apply a batch without yielding.
REPORTS_PER_BATCH: Final = 300
# The maximum number of pieces in one fetch request. A full request takes each of the two clients a few milliseconds.
FETCHES_MAX: Final = 64
FETCHES_IN_FLIGHT: Final = 4  # The maximum number of unacknowledged fetch requests to one client.
# After this many failed fetches from another client, the fetching client reports that client as unreachable.
FETCH_TRIES: Final = 3
REPLICAS_MAX: Final = 7  # The maximum number of coordinators.
TASK_REPLICAS_MAX: Final = 8
PERMITS_MAX: Final = 10_000  # The largest count in the task option `limit`.
PREREQUISITES_MAX: Final = 100_000  # The maximum number of prerequisites of a task.
GPUS_MAX: Final = 64  # The maximum number of GPUs of a task or a client.
LABELS_MAX: Final = 100  # The maximum number of labels of a task or a client.
RETRIES_MAX: Final = 1_000
ACTORS_MAX: Final = 1_000  # The maximum number of actors and streams that one Executor has at a time.
# A small state replaces the arguments and inputs of the step that has saved it, which must stay within these limits.
SAVING_ARGS_BYTES: Final = 4 * KIB
SAVING_INPUTS: Final = 8
CACHE_CHARS: Final = 1_000  # The maximum length of a task's `cache` version string.
MEMORY_MAX: Final = 1 << 53  # The largest memory limit of a task, in bytes.
CORES_MAX: Final = 4_096  # The maximum number of cores that a task can request.
KEYS_MAX: Final = 10_000  # The maximum number of pieces in one result.
# A checkpoint up to this size goes through the log. A larger one is stored on two clients.
CHECKPOINT_BYTES: Final = 16 * KIB
# The minimum interval between two checkpoints that a client stores. Of the checkpoints that arrive meanwhile, only the
# latest of each attempt is kept.
CHECKPOINT_MS: Final = 100
# The interval between checkpoints grows by this much per MiB of checkpoint, because another client has to fetch it.
CHECKPOINT_MS_PER_MIB: Final = 50
# A client gets no more work once other replicas have outvoted its results this many times. See also
# DISAGREEMENTS_SHARE.
DISAGREEMENTS: Final = 3
# A client is excluded for wrong results only if it was outvoted in more than 1/DISAGREEMENTS_SHARE of its votes.
DISAGREEMENTS_SHARE: Final = 10
ID_CHARS: Final = 64  # The maximum length of a job or client id.
LOG_LINE_CHARS: Final = 2_000  # The maximum length of a line in a daemon's log.
LOG_REPEATS: Final = 20  # A daemon logs at most this many lines of one kind within LOG_REPEATS_MS.
SUPPLIED_CHARS = 64 << 10  # The length of what a script supplies to the stored calls of its job.
NAME_CHARS: Final = 200  # The maximum length of the name of a task, key, label, timer or job.
# The maximum nesting depth of a JSON value. Python's own parser fails at a depth of a little under 1,000.
JSON_DEPTH: Final = 500
# The maximum number of connections that have not authenticated yet. If another arrives, one of them is closed.
HALF_OPEN_MAX: Final = 256
FILES_MAX: Final = 65_536  # The limit on open files that a daemon requests from the operating system.
# The number of one user's schedulers that a coordinator starts at once. A coordinator with more cores than this starts
# one per core.
SCHEDULERS_STARTING: Final = 2
PROGRAMS_SPARE: Final = 8  # The number of packed programs that are kept although no job uses them.
PROGRESS_ROWS: Final = 1_000  # The maximum number of tasks whose progress is sent with one heartbeat.
PROGRESS_KEPT: Final = 10_000  # The maximum number of tasks whose progress the leader remembers.
# The number of ended jobs in the replicated state. Older ones are looked up on the coordinator's disk.
JOBS_KEPT: Final = 100
# The maximum number of ids of removed jobs that are remembered, each for MESSAGE_MS, so that a retried submission does
# not start the job again.
JOB_IDS_KEPT: Final = 10_000
REMOVALS_KEPT: Final = 10_000  # A client that returns learns of at most this many removed jobs.


def part_bytes(size: int) -> int:
    """Return the size of the parts of an upload, each of which is a task, so that there are at most about 2,048.

    It changes only when the upload's size doubles, because parts of another size cannot be reused.
    """
    return max(CHUNK_BYTES, 1 << (size // 2_048).bit_length())


def extra_timeout_ms(stretch: int) -> int:
    """Return how much longer every client's timeout is while heartbeats are `stretch` times as far apart."""
    return (stretch - 1) * CLIENT_TIMEOUT_MIN_MS


# --- Relations between the limits ---
assert CLIENT_TIMEOUT_MIN_MS <= CLIENT_TIMEOUT_MS <= CLIENT_TIMEOUT_MAX_MS
assert TICK_STEP_MAX_MS <= CLIENT_TIMEOUT_MIN_MS // 5, (
    "a client must not be declared dead just because the leader's clock updates (ticks) were late a few times"
)
assert ALIVE_MS * 5 <= CLIENT_TIMEOUT_MIN_MS, "a client must survive several lost heartbeats"
assert HEARTBEAT_MS * 5 <= ELECTION_MS, "a follower must miss at least five heartbeats before it starts an election"
assert POLL_HELD_MS + TICK_IDLE_MS < CLIENT_SWITCH_MS, "a client must not mistake an idle leader for a dead one"
assert CLIENT_SWITCH_MS + ALIVE_MS < CLIENT_TIMEOUT_MIN_MS, (
    "a client must find the new leader before it is declared dead"
)
assert TICK_IDLE_MS < TICK_STEP_MAX_MS, (
    "one tick must be able to cover the interval between idle ticks, or cluster time would fall behind"
)
assert TICK_IDLE_MS < FOLLOW_MS + FOLLOW_WAIT_MS, (
    "an idle leader's periodic log entries (ticks) must arrive before a follower's own wake-up timer fires"
)
assert ELECTION_MS < CLIENT_TIMEOUT_MIN_MS
assert CLIENT_SWITCH_MS + ALIVE_MS + TICK_IDLE_MS < CLIENT_TIMEOUT_MIN_MS * (100 - DRIFT_PERCENT) // 100 - STOP_MS, (
    "a client must reach a new leader before it has to stop its tasks with side effects"
)
assert SUBMIT_MS < LOCAL_SUBMIT_MS < MESSAGE_MS, "a job id must be remembered for as long as its submitter retries"
assert LINK_PING_MS < LINK_SILENT_MS < CONNECT_MS
assert DIAL_AGAIN_MS < ELECTION_MS, "a recovered network must be noticed before the next election"
assert SCHEDULER_PART_BYTES + 2 * SLOT_BYTES < OPERATION_BYTES, (
    "one log operation must have room for a full chunk of a scheduler's answer plus one more action of maximum size"
)
assert 2 * SLOT_BYTES + 64 * KIB < FRAME_BYTES, "a Paxos message must hold two full log entries"
assert OPERATION_BYTES + 64 * KIB < FRAME_BYTES, "a Paxos message must hold the largest operation"
assert ARGS_BYTES + COMMAND_BYTES + 4 * NAME_CHARS < SLOT_BYTES, "a job submission must fit in one log entry"
assert VALUES_BYTES <= VALUES_MAX_BYTES < SLOT_BYTES
assert PROGRAM_CHUNK_BYTES < SLOT_BYTES and SNAPSHOT_CHUNK_BYTES < FRAME_BYTES and CHUNK_BYTES < FRAME_BYTES
assert BLOCK_BYTES % LEAF_BYTES == 0 == CHUNK_BYTES % (2 * LEAF_BYTES), (
    "BLOCK_BYTES must be a multiple of the hashing unit LEAF_BYTES, and CHUNK_BYTES a multiple of twice that unit"
)
assert ANNOUNCED_BYTES <= CHUNK_BYTES and OFFERED_BYTES + 64 * KIB < FRAME_BYTES, "each must fit in one message"
assert SLOT_BYTES < SNAPSHOT_EVERY_BYTES < JOURNAL_SEGMENT_BYTES
assert FETCHES_MAX * (SMALL_PIECE_BYTES + KIB) < FRAME_BYTES
assert LINE_BYTES < CHILD_BUFFER_BYTES

# The longest pause between two rounds of an autoscaler, and the time after which it has therefore seen a waiting task.
AUTOSCALER_ROUND_S: Final = 10.0
AUTOSCALER_REACTS_S: Final = AUTOSCALER_ROUND_S + 1

"""Every number that TaskSprint lives by, each with its unit, and the relations between them.

A limit is named here once and nowhere else.  Times end in ``_MS``, sizes in ``_BYTES``; all of them
are integers, so that pure code can use them without ever touching a float.
"""

from __future__ import annotations

from typing import Final

KIB: Final = 1 << 10
MIB: Final = 1 << 20

# --- versions -------------------------------------------------------------------------------------
WIRE_VERSION: Final = 1  # links between our own processes; it grows with each new kind of message ...
WIRE_OLDEST: Final = 1  # ... and who speaks none newer than this is still understood: that of the last release
NODE_PROTOCOL_VERSION: Final = 1  # JSON lines between a client and a node
SCHEDULER_PROTOCOL_VERSION: Final = 1  # JSON lines between a coordinator and a scheduler
JOURNAL_VERSION: Final = 1
SNAPSHOT_VERSION: Final = 2

# --- time -----------------------------------------------------------------------------------------
TURN_MS: Final = 5  # a daemon that has more to do than this looks at its links and timers in between
TICK_MS: Final = 100  # the leader logs a tick this often
TICK_IDLE_MS: Final = 180  # ... and this often while nothing else is logged, and no timer is near
TICK_STEP_MAX_MS: Final = 2 * TICK_MS  # cluster time moves by at most this much in a tick
HEARTBEAT_MS: Final = 100  # leader to followers
ELECTION_MS: Final = 500  # a follower that hears nothing for this long (to twice this) stands
ELECTION_MAX_MS: Final = 10_000  # ... or for as long as the cluster has agreed, up to this
DISK_SLOW_MS: Final = 2_000  # a leader whose disk has not written for so long leaves the lead to others
ALIVE_MS: Final = 300  # a client says that it lives this often
STALL_MS: Final = 10_000  # ... also while its loop stands still, but for no longer than this
CLIENT_TIMEOUT_MS: Final = 1_500  # of cluster time, unheard: the client is dead, unless the cluster agreed otherwise
CLIENT_TIMEOUT_MIN_MS: Final = 1_500  # ... on this at least
CLIENT_TIMEOUT_MAX_MS: Final = 3_600_000  # ... and at most
CLIENT_SWITCH_MS: Final = CLIENT_TIMEOUT_MIN_MS // 2  # no fresh answer for this long: try the next coordinator
DRIFT_PERCENT: Final = 10  # by which the clocks of two machines may differ in speed
LEAVE_MS: Final = 2_000  # a client that goes waits this long for the cluster's word
STOP_MS: Final = 100  # it takes a client to end the processes of tasks with side effects
POLL_HELD_MS: Final = 500  # a poll without news is answered after this long: a sign of life from the leader
SPARE_MS: Final = 20  # loaded: a follower that the quorum does not need gets entries this often, many at once
FOLLOW_MS: Final = 10  # a follower applies what is decided this much later, many entries at once
FOLLOW_WAIT_MS: Final = 240  # ... but nothing else wakes it for so long: an idle log's next tick does
WARM_MS: Final = 2_000  # of cluster time: a job that has run for so long gets copies of its scheduler at followers, too
WARM_FEED_MS: Final = 50  # events gather this long for copies of schedulers that do not decide
GATHER_MS: Final = 2  # loaded: operations, reports and writes gather for up to this long ...
REPORT_MS: Final = 50  # ... and results for so long at a client that has more tasks waiting than results to report
NODE_REST_MS: Final = 1  # ... and what nodes say while they have enough to do for longer
PAUSE_MS: Final = 1_000  # of cluster time: a client that cannot run a job's program gets none of its tasks for so long
HANDOVERS_MS: Final = 600_000  # of cluster time: within it, one job's scheduler may end the lead of ...
PAUSE_MAX_MS: Final = 60_000  # ... and for up to this long, when it fails again and again
RETURN_MS: Final = 30_000  # of cluster time: a job for which only sick clients are left waits for another to return
SHUNNED_MS: Final = 60_000  # of cluster time: a task that failed at a client goes to others for so long, then for ...
SHUNNED_MAX_MS: Final = 6_000_000  # ... ten times as long after each further failure, up to this
CANCEL_GRACE_MS: Final = 200  # a node has this long to answer `cancel`, then its group is killed
START_MS: Final = 30_000  # a program must say `ready` within this time
SCHEDULER_ANSWER_MS: Final = 60_000  # an event unanswered for this long restarts the scheduler's copy
MESSAGE_MS: Final = 120_000  # of cluster time: a message to a job that comes again within it is the same message
FINISHING_MS: Final = 3_600_000  # of cluster time: outputs of a finished job wait this long to be collected
FETCH_STALL_MS: Final = 2_000  # a supplier that answers no ping for this long: the try has failed
FILE_FRESH_MS: Final = 30_000  # a file that was hashed so long ago may have left the memory, and is hashed again
FETCH_UNKNOWN_MS: Final = 2_000  # a supplier that does not know an attempt waits this long for its own view
HANDSHAKE_MS: Final = 5_000
CONNECT_MS: Final = 2_000
DIAL_AGAIN_MS: Final = 400  # a dial that hangs for this long gets company: a network that is back answers the new one
RECONNECT_MIN_MS: Final = 20
RECONNECT_MAX_MS: Final = 300
LINK_ASK_MS: Final = 400  # a coordinator that writes to another asks this often whether its link still works
LINK_SILENT_MS: Final = 1_000  # ... and dials anew when there is no answer for so long
KEEPALIVE_S: Final = 10  # a link without traffic is asked about by the system; after three times this it is closed
REFUSED_RETRY_MS: Final = 5_000  # the other side refused us for good: still tried again, this often
WAIT_TOLD_MS: Final = 1_000  # a coordinator that does not vote yet says so after this long
LOG_REPEATS_MS: Final = 60_000  # a daemon logs LOG_REPEATS lines of one kind in this time, and no more
SUBMIT_MS: Final = 30_000  # a submitter gives up when no coordinator answers for this long
OWN_CLUSTER_MS: Final = 60_000  # ... when it has started them itself: on a busy machine that may take half a minute

# --- bytes ----------------------------------------------------------------------------------------
FRAME_BYTES: Final = 4 * MIB  # one frame on a link
SLOT_BYTES: Final = 1 * MIB  # one slot of the log (it carries many operations), unless ...
OPERATION_BYTES: Final = 3 * MIB  # ... a single operation is larger, and has the slot for itself
LINE_BYTES: Final = 16 * MIB  # one JSON line from a node or a scheduler
SCHEDULER_PART_BYTES: Final = 256 * KIB  # one part of a scheduler's answer
VALUES_BYTES: Final = 64 * KIB  # values of a task that go through the log, by default
VALUES_MAX_BYTES: Final = 1 * MIB - 64 * KIB  # ... and at most: they fit into a slot
ARGS_BYTES: Final = 1 * MIB - 64 * KIB  # a task's arguments
COMMAND_BYTES: Final = 32 * KIB  # the commands of a job's scheduler and node together
SAVE_BYTES: Final = 8 * MIB  # the saved state of a scheduler
SAVE_PART_BYTES: Final = 256 * KIB  # ... in parts of this size
PROGRAM_BYTES: Final = 8 * MIB  # a job's files, packed
PROGRAM_CHUNK_BYTES: Final = 512 * KIB
SMALL_PIECE_BYTES: Final = 4 * KIB  # values up to this travel many together
CHUNK_BYTES: Final = 512 * KIB  # one chunk of a piece between clients
BLOCK_BYTES: Final = 16 * MIB  # of a file, that one request brings
UNWRITTEN_BYTES: Final = 16 * MIB  # of files that come and are not on the disk: then their links rest
LEAF_BYTES: Final = 64 * KIB  # of a piece, that are hashed for themselves: never changed, since digests depend on it
LINK_BUFFER_BYTES: Final = 16 * MIB  # what may wait to be written on one link
ASSIGNED_BYTES: Final = 2 * MIB  # arguments of the attempts at one client; above it no more are placed there
PUBLISHED_BYTES: Final = 256 * KIB  # the latest of what a job publishes for its followers
KNOWN_BYTES: Final = 16 * MIB  # values of tasks that need not be made again, of all jobs
EVENTS_BYTES: Final = 64 * MIB  # unanswered events of a job
DISK_LOW_BYTES: Final = 512 * MIB  # a coordinator whose disk has less room warns ...
DISK_SHORT_BYTES: Final = 64 * MIB  # ... and with less than this it leaves the lead to others; a client begins no task
DISK_SHORT_PART: Final = 20  # ... when that, or a 20th of a small disk, is all that is left
DISK_FULL_BYTES: Final = 64 * KIB  # a disk with less room is full: what fails there is not the task's fault
CHILD_BUFFER_BYTES: Final = 64 * MIB  # what may wait for a program that does not read its input
SHELF_MEMORY_BYTES: Final = 256 * MIB  # JSON pieces held in memory by a client before they spill
INLINE_HASH_BYTES: Final = 256 * KIB  # larger files are hashed in a thread
JOURNAL_SEGMENT_BYTES: Final = 8 * MIB
SNAPSHOT_EVERY_BYTES: Final = 4 * MIB  # of log since the last snapshot ...
SNAPSHOT_EVERY_OUTCOMES: Final = 30_000  # ... or so much that it brought about: 10,000 small tasks, some 0.25 s
SNAPSHOT_EVERY_JOBS: Final = 200  # ... or so many jobs that have ended: some 0.1 s
KEPT_COPIES: Final = 2  # clients that keep the outputs of an ended job, where there are so many
KEPT_LOOK_MS: Final = 10_000  # of cluster time: each kept job is looked at this often, ...
KEPT_RETRY_MS: Final = 2_000  # ... and sooner where a client could not take it
KEPT_AWAY_MS: Final = 60_000  # of cluster time: after it, another client makes the copy of one that is away
SNAPSHOT_CHUNK_BYTES: Final = 512 * KIB
ENDED_JOBS_BYTES: Final = 256 * MIB  # what a coordinator keeps on its disk of jobs that have ended ...
ENDED_JOBS_DAYS: Final = 90  # ... and for how long
ENDED_LOOK_S: Final = 3_600  # how often the old ones are removed where no job ends
ENDED_LISTED: Final = 500  # ended jobs in one answer
ENDED_STATE_BYTES: Final = 4 * MIB  # arguments and values of ended jobs in the replicated state
JOB_LOG_BYTES: Final = 8 * MIB  # a job's kept output, on each machine
SAID_CHARS: Final = MIB  # ... and the latest of it, for who listens
TASK_LOG_BYTES: Final = 8 * MIB  # ... and of the lines about its tasks
TASK_TIMES_BYTES: Final = 15 * MIB  # ... and of when they ran: half a million; less than LINE_BYTES
CLUSTER_LOG_BYTES: Final = 8 * MIB  # what the daemons of a local cluster log; twice this with what was before
STDERR_TAIL_BYTES: Final = 4 * KIB  # how much of a program's stderr an error shows
ERROR_BYTES: Final = 8 * KIB  # an error that goes through the log is cut to this

# --- counts ---------------------------------------------------------------------------------------
PART_ACTIONS: Final = 1_000  # actions in one part of a scheduler's answer
EVENTS_UNANSWERED: Final = 100_000  # of a job; above it no further task of the job is placed
EVENTS_WITHOUT_SAVE: Final = 1_500_000  # seen by a scheduler that cannot save: with a million tasks many cannot
EVENTS_WITHOUT_SAVE_BYTES: Final = 128 * MIB
SAVE_EVERY_EVENTS: Final = 5_000  # a scheduler that can save is asked to, this often
SCHEDULER_CRASHES: Final = 3  # on the same event: the job fails
CLIENT_DEATHS: Final = 3  # a task on which this many clients died fails
HANDOVERS_MAX: Final = 5  # ... so many leaders that cannot run it; then the job fails
RUNNING_MAX: Final = 2_000  # attempts that a client comes back with
INTERRUPTED_KEPT: Final = 8  # attempts of a task whose clients were declared dead, and may come back with them
CLIENTS_SHUNNED: Final = 5  # clients at which a task failed, and that it avoids while there are others
DEATHS_PER_TICK: Final = 8
WINDOW_MAX: Final = 512  # ready attempts at a client at most
WINDOW_WORK_MS: Final = 50  # ... about this much work
MOVE_BYTES: Final = 16 * MIB  # a task with larger inputs waits for a core of the client that has them, unless ...
MOVED_BYTES_PER_US: Final = 100  # ... they move, at this speed, in less time than the job's tasks take
SLOW_TASK_LEAST_MS: Final = 1_000  # a task that ends sooner gets no second attempt near the end of its phase
WAITING_PER_SLOT: Final = 64  # attempts that wait at a client for their prerequisites
ASIDE_MAX: Final = 64  # cores=0 attempts at a client
CLIENTS_REMEMBERED: Final = 1_000  # dead ones
TIMERS_MAX: Final = 10_000  # of a job
REFUSALS_TOLD: Final = 10  # lines of the log a second about those who are refused: strangers must not fill a disk
SANDBOX_PROCESSES: Final = 4_096  # of all programs of one client or coordinator, where a control group counts them
NODE_NICE: Final = 5  # by which a computing node's priority is below its client's
NODE_QUEUE: Final = 64  # `run` lines sent ahead to one node
SLOTS_IN_FLIGHT: Final = 64  # proposals of the log that are not yet chosen
COORDINATOR_PORT: Final = 7101  # that a coordinator takes when it is free
TOKEN_LIFE_S: Final = 86_400  # of the token that a coordinator prints when it starts
TOKENS_REVOKED: Final = 1_000  # the last ones that are remembered
MEMBERS_WAIT_MS: Final = 10_000  # a change of the members waits so long for the one before it
CAUGHT_UP_ENTRIES: Final = 16  # a new coordinator that lacks no more of the log may vote
CHANGES_KEPT: Final = 4_096  # of a client's part; a client further behind gets the whole part
CHANGES_KEPT_S: Final = 5  # ... and for so long, in cluster time, while the client is heard
PARKED_REPORTS: Final = 10_000  # of a job: reports whose inputs are not yet confirmed
REPORTS_PER_BATCH: Final = 300  # they are applied in one go
FETCHES_MAX: Final = 64  # pieces that one message asks for: some milliseconds for either side
FETCHES_UNDER_WAY: Final = 4  # such messages to one supplier that it has not looked at yet
FETCH_TRIES: Final = 3  # then the fetcher says `unreachable`
REPLICAS_MAX: Final = 7  # coordinators
TASK_REPLICAS_MAX: Final = 8
PREREQUISITES_MAX: Final = 100_000  # of one task
GPUS_MAX: Final = 64  # of a task or a client
LABELS_MAX: Final = 100  # of a task or a client
RETRIES_MAX: Final = 1_000
CACHE_CHARS: Final = 1_000  # of what names a task in the cache
MEMORY_MAX: Final = 1 << 53  # bytes of a task
CORES_MAX: Final = 4_096  # of a task
KEYS_MAX: Final = 10_000  # pieces of one result
CHECKPOINT_BYTES: Final = 16 * KIB  # of one that goes through the log; others stay with two clients
CHECKPOINT_MS: Final = 100  # between two of a client; of many of one attempt, the latest is kept
CHECKPOINT_MS_PER_MIB: Final = 50  # ... and what a large one takes beyond that, since another client fetches it
DISAGREEMENTS: Final = 3  # a client that was outvoted so often gets no more work ...
DISAGREEMENTS_SHARE: Final = 10  # ... if that is more than one vote in so many
ID_CHARS: Final = 64  # ids of jobs and clients
LOG_LINE_CHARS: Final = 2_000  # of one line that a daemon logs
LOG_REPEATS: Final = 20  # lines of one kind in LOG_REPEATS_MS
NAME_CHARS: Final = 200  # names of tasks, keys, labels, timers, jobs
JSON_DEPTH: Final = 500  # of lists and objects in each other, in a value: Python's own reader takes less than 1,000
LINKS_MAX: Final = 1_024  # open links of one process
HALF_OPEN_MAX: Final = 256  # ... and connections that have not shown the secret yet; then one of them goes
FILES_MAX: Final = 65_536  # open files that a daemon asks the system for
SCHEDULERS_STARTING: Final = 2  # of one user at a time, on each coordinator; or one a core
PROGRAMS_SPARE: Final = 8  # packed programs that no job uses
PROGRESS_ROWS: Final = 1_000  # tasks whose progress goes with one sign of life
PROGRESS_KEPT: Final = 10_000  # ... and of which a leader remembers it
JOBS_KEPT: Final = 100  # ended jobs in the replicated state; of others one is told from ENDED_JOBS_BYTES
JOB_IDS_KEPT: Final = 10_000  # of jobs that have left that state within MESSAGE_MS: their submitters may try again

# --- how they hang together -----------------------------------------------------------------------
assert CLIENT_TIMEOUT_MIN_MS <= CLIENT_TIMEOUT_MS <= CLIENT_TIMEOUT_MAX_MS
assert TICK_STEP_MAX_MS <= CLIENT_TIMEOUT_MIN_MS // 5, "a client must survive several late ticks"
assert ALIVE_MS * 5 <= CLIENT_TIMEOUT_MIN_MS, "five lost signs of life before a client is dead"
assert HEARTBEAT_MS * 5 <= ELECTION_MS, "five lost heartbeats before an election"
assert POLL_HELD_MS + TICK_IDLE_MS < CLIENT_SWITCH_MS, "a quiet leader is not a silent one"
assert CLIENT_SWITCH_MS + ALIVE_MS < CLIENT_TIMEOUT_MIN_MS, "a client finds the new leader before it is dead"
assert TICK_IDLE_MS < TICK_STEP_MAX_MS, "an idle cluster's time does not fall behind"
assert TICK_IDLE_MS < FOLLOW_MS + FOLLOW_WAIT_MS, "an idle follower is woken by ticks alone"
assert ELECTION_MS < CLIENT_TIMEOUT_MIN_MS
assert CLIENT_SWITCH_MS + ALIVE_MS + TICK_IDLE_MS < CLIENT_TIMEOUT_MIN_MS * (100 - DRIFT_PERCENT) // 100 - STOP_MS, (
    "tasks with side effects survive a change of coordinator"
)
assert SUBMIT_MS < OWN_CLUSTER_MS < MESSAGE_MS, "a job is known for as long as its submitter tries again"
assert LINK_ASK_MS < LINK_SILENT_MS < CONNECT_MS
assert DIAL_AGAIN_MS < ELECTION_MS, "a network that is back is found before the next election"
assert SCHEDULER_PART_BYTES + 2 * SLOT_BYTES < OPERATION_BYTES, "a part of an answer, and the action that ends it"
assert 2 * SLOT_BYTES + 64 * KIB < FRAME_BYTES, "a message of Paxos carries two full slots ..."
assert OPERATION_BYTES + 64 * KIB < FRAME_BYTES, "... or one of a single operation"
assert ARGS_BYTES + COMMAND_BYTES + 4 * NAME_CHARS < SLOT_BYTES, "a job fits into a slot"
assert VALUES_BYTES <= VALUES_MAX_BYTES < SLOT_BYTES
assert PROGRAM_CHUNK_BYTES < SLOT_BYTES and SNAPSHOT_CHUNK_BYTES < FRAME_BYTES and CHUNK_BYTES < FRAME_BYTES
assert BLOCK_BYTES % LEAF_BYTES == 0 == CHUNK_BYTES % (2 * LEAF_BYTES), "a block has whole leaves, a chunk pairs"
assert SLOT_BYTES < SNAPSHOT_EVERY_BYTES < JOURNAL_SEGMENT_BYTES
assert FETCHES_MAX * (SMALL_PIECE_BYTES + KIB) < FRAME_BYTES
assert LINE_BYTES < CHILD_BUFFER_BYTES
assert 2 * (LINKS_MAX + HALF_OPEN_MAX) < FILES_MAX, "links leave room for nodes, logs and results"

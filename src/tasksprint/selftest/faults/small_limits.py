"""Lowers limits in some simulation runs, so that cases that would take hours to reach occur within seconds.

If a run never reaches a limit, the code that handles that limit is never tested. Examples are log compaction, split
messages, scheduler answers in several chunks, a full resync of a client, too many task reports that wait for their
inputs to be confirmed, and cache eviction.
"""

from types import ModuleType

from tasksprint import limits
from tasksprint.client import task_inputs
from tasksprint.client.data import fetch_queue, result_builder, warrants
from tasksprint.client.logs import job_logs, task_times
from tasksprint.client.logs import recent_activity as client_recent
from tasksprint.client.nodes import runs
from tasksprint.client.results import input_cache, input_tracker, inventory, segmented_dict
from tasksprint.coordinator.core import compaction, coordinator, proposal_queue
from tasksprint.coordinator.requests import job_watches
from tasksprint.coordinator.schedulers import handover, scheduler_instance, scheduler_instances
from tasksprint.coordinator.shell import job_files, recent_activity
from tasksprint.paxos import acceptor as paxos_acceptor
from tasksprint.paxos import proposer as paxos_proposer
from tasksprint.paxos import snapshot_transfer
from tasksprint.selftest.workloads.scripts import BULK_BYTES
from tasksprint.sim.runtime import sockets
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import World
from tasksprint.storage import result_log, result_store, snapshots
from tasksprint.submitter import caller_job as submitter_calls
from tasksprint.transfer import serve
from tasksprint.transport import connection_budget, effect_loop, link, server
from tasksprint.view import invariants, vocabulary
from tasksprint.view.clients import client_sync, draining
from tasksprint.view.clients import clients as view_clients
from tasksprint.view.jobs import decisions, events, jobs
from tasksprint.view.jobs import retained_outputs as kept
from tasksprint.view.placement import capacity, placement, task_queues
from tasksprint.view.results import result_cache, result_copies, result_locations
from tasksprint.view.state import cluster_parts, cluster_state, snapshot, task_pages
from tasksprint.view.tasks import dependencies, reports, retries, suspects, tasks, tombstones
from tasksprint.wire import results

CAPS_STREAM = 0xCA95
LARGE_STREAM = 0x1A46
# The names of the limits in `CAPS` that set the buffer sizes of connections.
BUFFERS = ("BUFFERS_BYTES", "HIGH_BYTES", "LOW_BYTES")
# The limits that `shrink_caps` may lower, as (module, name of the constant, smallest value, largest value).
CAPS: tuple[tuple[ModuleType, str, int, int], ...] = (
    # Sizes of memory buffers and of single writes.
    (limits, "RESULT_MEMORY_BYTES", 0, 3_000),
    (result_store, "SPILL_MIN_BYTES", 0, 50),
    (results, "SMALL_BYTES", 0, 40),
    (result_log, "DROPS_MIN", 0, 3),
    (result_log, "WAITING_BYTES", 0, 2_000),
    (result_builder, "INLINE_HASH_BYTES", 0, 100),
    (limits, "UNWRITTEN_BYTES", 0, 300_000),
    (snapshots, "PART_BYTES", 1, 5_000),
    (paxos_acceptor, "KEPT_BYTES", 100, 5_000),
    (submitter_calls, "ACK_BYTES", 1, 200),
    (sockets, "BUFFERS_BYTES", 1 << 14, 1 << 19),
    (link, "HIGH_BYTES", 1 << 12, 1 << 18),
    (link, "LOW_BYTES", 0, 1 << 12),
    (serve, "PACKED_FROM_BYTES", 0, 100),
    (serve, "LARGE_AT_ONCE", 1, 2),
    # Lengths of histories and caches.
    (fetch_queue, "PARTIAL_FILES_KEPT", 0, 1),
    (warrants, "KEPT", 0, 1),
    (warrants, "SHOWN", 1, 2),
    (client_recent, "NODES_MAX", 1, 3),
    (recent_activity, "JOBS_KEPT", 1, 2),
    (limits, "JOBS_KEPT", 0, 1),
    (limits, "PROGRESS_KEPT", 0, 2),
    (jobs, "JOBS_KEPT", 2, 4),
    (tasks, "SPECS_KEPT", 0, 3),
    (result_copies, "UNREACHED_KEPT", 1, 3),
    (view_clients, "CLIENTS_REMEMBERED", 0, 2),
    (result_cache, "RESULT_CACHE_BYTES", 0, 100),
    (decisions, "ANSWERS_KEPT", 1, 5),
    # Simulated jobs have too few events to fail because of this limit, even when it is lowered. They can only cause a
    # warning.
    (scheduler_instance, "EVENTS_WITHOUT_SAVE", 300, 1_000),
    (connection_budget, "HALF_OPEN_MAX", 2, 6),
    # Sizes of logs.
    (limits, "JOB_LOG_BYTES", 50, 1_000),
    (job_files, "JOB_LOG_BYTES", 50, 1_000),
    (job_logs, "FLUSH_BYTES", 10, 500),
    (task_times, "FLUSH_BYTES", 10, 200),
    # Batch sizes of work that is done or sent in steps.
    (runs, "STEP_INPUTS", 1, 3),
    (task_inputs, "STEP_INPUTS", 1, 3),
    (job_logs, "STEP_INPUTS", 1, 3),
    (limits, "SAVE_PART_BYTES", 10, 200),
    (snapshot, "EVENTS_SLICE", 1, 5),
    (snapshot, "EVENTS_BYTES", 1, 200),
    (client_sync, "KEPT_WORDS", 1, 2),
    (draining, "LOOKED_AT", 1, 5),
    (kept, "LOOKED_AT", 1, 2),
    # How often a job's retained outputs are checked, and how long a client that stores such outputs may be offline.
    (kept, "KEPT_CHECK_MS", 100, 2_000),
    (kept, "KEPT_RETRY_MS", 50, 500),
    (kept, "KEPT_AWAY_MS", 0, 2_000),
)


def shrink_paxos(world: World, patch: Patch) -> None:
    if world.chance(700):
        # When few log entries are retained, a slow follower needs a snapshot to catch up.
        patch.set(paxos_acceptor, "KEPT_ENTRIES", world.between(0, 30))
    if world.has("small messages", world.chance(400)):
        # With such a small message size, the Paxos log is sent in many messages.
        message_bytes = world.between(40, 400)
        for module in (paxos_acceptor, paxos_proposer):
            patch.set(module, "MESSAGE_BYTES", message_bytes)
        patch.set(paxos_proposer, "UNANSWERED_BYTES", 8 * message_bytes)
    if world.chance(500):
        patch.set(snapshot_transfer, "SNAPSHOT_CHUNK_BYTES", world.between(300, 2_000))


def shrink_cluster(world: World, patch: Patch) -> None:
    shrink_paxos(world, patch)
    patch.set(limits, "SCHEDULER_ANSWER_MS", 3_000)  # A hanging scheduler must time out within the run.
    # A task fails once too many clients have died while running it. Raise that limit, or the injected client crashes
    # would fail jobs.
    patch.set(retries, "CLIENT_DEATHS", 1_000)
    if not world.about and world.seed % 7 == 1:  # A random draw would shift all later ones.
        patch.set(suspects, "CLIENT_DEATHS", 1)  # Tasks then often wait for their clients, but do not fail.
    patch.set(handover, "HANDOVERS_MAX", 1_000)
    if world.has("snapshots", world.chance(600)):
        patch.set(limits, "SNAPSHOT_EVERY_BYTES", world.between(1_500, 15_000))
    patch.set(task_pages, "PAGE_TASKS", world.between(1, 8))
    patch.set(task_pages, "LARGE_BYTES", world.between(0, 100))
    # Make a new snapshot refer to chunks in older snapshot files, however small, instead of copying them.
    patch.set(snapshots, "SMALL_BYTES", 0)
    # Keep referring to an older snapshot file even when only a small fraction of it is still in use.
    patch.set(snapshots, "WORN", world.between(2, 1_000))
    patch.set(compaction, "SLICES", world.between(1, 3))
    if world.chance(300):
        patch.set(coordinator, "APPLY_BYTES", world.between(1, 1_000))
    if world.chance(300):
        patch.set(effect_loop, "TURN_MS", 0)  # Each effect gets its own event loop iteration.
    if world.has("answers in parts", world.chance(500)):
        patch.set(limits, "PART_ACTIONS", world.between(1, 8))
    if world.chance(500):
        patch.set(limits, "SAVE_EVERY_EVENTS", world.between(1, 20))
    if world.chance(400):
        # A client that falls behind by more than this many changes is sent its whole state.
        kept = world.between(1, 20)
        patch.set(cluster_state, "CHANGES_KEPT", kept)
        patch.set(invariants, "CHANGES_KEPT", kept)
        patch.set(cluster_parts, "CHANGES_KEPT_S", kept % 3)
    if world.chance(300):
        parked = world.between(0, 3)
        patch.set(reports, "PARKED_REPORTS", parked)
        patch.set(invariants, "PARKED_REPORTS", parked)
    if world.chance(300):
        patch.set(task_queues, "EVENTS_UNANSWERED", world.between(2, 20))
    if world.chance(300):
        shrink_steps(world.between(1, 5), patch)
    if world.chance(300):
        patch.set(input_cache, "FETCHED_CACHE_BYTES", world.between(0, 100) * input_cache.RECORD_BYTES // 10)
    if world.has("results in parts", world.chance(500)):
        patch.set(inventory, "PART_RESULTS", world.between(1, 4))
        patch.set(input_tracker, "INPUTS_PER_STEP", world.between(1, 4))
        patch.set(result_locations, "MANY", world.between(1, 4))
    if world.chance(300):
        patch.set(limits, "REPORTS_PER_BATCH", world.between(1, 5))
    if world.chance(300):
        few = world.between(1, 5)
        patch.set(scheduler_instances, "FEED_EVENTS", few)
        patch.set(job_watches, "OUTPUTS_PER_UPDATE", few)
        patch.set(jobs, "PINNED_PER_ENTRY", few)
    if world.has("programs", world.chance(300)):
        # With this chunk size, even small programs are sent in several chunks.
        patch.set(limits, "PROGRAM_CHUNK_BYTES", world.between(20, 200))
    if world.chance(300):
        patch.set(proposal_queue, "SLOT_FILL_BYTES", world.between(100, 1_000))
    if world.has("files in blocks", world.chance(300)):
        # The block size must be a multiple of LEAF_BYTES, the unit in which files are hashed.
        leaves = BULK_BYTES // world.between(1, 30) // limits.LEAF_BYTES
        patch.set(limits, "BLOCK_BYTES", leaves * limits.LEAF_BYTES)
        patch.set(limits, "CHUNK_BYTES", BULK_BYTES // world.between(1, 100))

    shrink_caps(world, patch)
    shrink_large_cluster(world, patch)


def shrink_large_cluster(world: World, patch: Patch) -> None:
    """In some runs, lower the thresholds so that a cluster with a few clients behaves like a large one.

    The cluster then lengthens its heartbeat intervals, and coordinators queue incoming handshakes.
    """
    if not world.has("large cluster", world.seed % 8 == 7 and not world.about):
        return
    # Use a separate random generator, so that the run's other random draws are unaffected.
    rng = World(world.seed ^ LARGE_STREAM)
    patch.set(vocabulary, "CLIENTS_PER_STRETCH", rng.between(1, 3))
    patch.set(server, "HANDSHAKES_AT_ONCE", rng.between(0, 2))
    patch.set(server, "HANDSHAKES_PER_STEP", rng.between(1, 2))


def shrink_caps(world: World, patch: Patch) -> None:
    """In some runs, set a random subset of the limits in `CAPS` to small values."""
    # Use a separate random generator, so that the run's other random draws are unaffected.
    rng = World(world.seed ^ CAPS_STREAM)
    # Runs whose seed is 29 modulo 32 have a job that sends large files, so they always get small connection buffers.
    is_bulk = world.has("small buffers", world.seed % 32 == 29 and not world.about)
    if not world.has("small caps", rng.chance(400) or is_bulk):
        return
    for module, name, least, most in CAPS:
        if rng.chance(250) or (is_bulk and name in BUFFERS):
            patch.set(module, name, rng.between(least, most))


def shrink_steps(few: int, patch: Patch) -> None:
    """Lower the limits on the work per log entry to `few`, so that large operations span many entries."""
    for module, name in (
        (capacity, "WAITING_PER_SLOT"),
        (placement, "PLACED_PER_ENTRY"),
        (dependencies, "SHARED_INPUTS"),
        (dependencies, "SHARERS_MAX"),
        (dependencies, "LINKED_PER_ENTRY"),
        (dependencies, "TOLD_PER_ENTRY"),
        (tasks, "FAILED_PER_ENTRY"),
        (tasks, "FOUND_PER_ENTRY"),
        (segmented_dict, "SEGMENT_SIZE"),
        (tombstones, "RETIRED_PER_ENTRY"),
        (placement, "RERUNS_AHEAD"),
        (events, "ORDERED_PER_ENTRY"),
        (jobs, "STOPPED_PER_ENTRY"),
        (view_clients, "LOST_PER_ENTRY"),
    ):
        patch.set(module, name, few)

"""The life cycle of a job (running, finishing, ended), and the storage of uploaded programs."""

import hashlib
from collections import Counter
from itertools import islice
from operator import attrgetter

from msgspec.structs import replace

from tasksprint.basics.names import is_id
from tasksprint.legacy.view import earlier_rules
from tasksprint.limits import (
    ENDED_STATE_BYTES,
    ERROR_BYTES,
    FINISHING_MS,
    JOB_IDS_KEPT,
    JOBS_KEPT,
    MESSAGE_MS,
    MIB,
    NAME_CHARS,
    PROGRAM_BYTES,
    PROGRAM_CHUNK_BYTES,
    PROGRAMS_SPARE,
)
from tasksprint.view.actors import hosts
from tasksprint.view.client_changes import JobEnded
from tasksprint.view.clients import draining
from tasksprint.view.jobs import companions, erasure, events, removals
from tasksprint.view.jobs import retained_outputs as kept
from tasksprint.view.operations import (
    Finish,
    JobSpec,
    LongFinish,
    ProgramChunk,
    RemoveJob,
    Submit,
    cut_prerequisites,
    unpack_names,
    unpack_prerequisites,
)
from tasksprint.view.placement import permits
from tasksprint.view.placement.task_queues import FEW, drop_queues, place_again, rebuild_queues
from tasksprint.view.results import result_copies, result_locations
from tasksprint.view.state.cluster_state import NO_JOB, ClusterState
from tasksprint.view.state.job_state import JobState, JobTimes
from tasksprint.view.state.records import (
    AGAIN,
    ASIDE,
    DONE,
    OPEN,
    READY,
    WAITING,
    Client,
    Ending,
    Program,
    Task,
)
from tasksprint.view.tasks import attempts, tasks

# --- programs ---------------------------------------------------------------------------------------

TOO_LARGE = f"its files, packed, take more than {PROGRAM_BYTES // MIB} MiB: name large files by their paths instead"
# When a job ends, a client's bitset of results is freed later if it has more words than this. Freeing the large bitsets
# of a thousand clients at once would stall the coordinator.
FREED_WORDS = 200
# The maximum number of a finishing job's outputs that are pinned (marked as needed) per log entry.
PINNED_PER_ENTRY = 1_000
STOPPED_PER_ENTRY = 1_000  # The maximum number of a finishing job's tasks that are killed per log entry.
NOT_YET_USED = 1 << 62  # The value of `Program.ended` while the program is being uploaded or awaits its Submit.


def program_chunk(state: ClusterState, chunk: ProgramChunk) -> None:
    """Store the next chunk of an uploaded program. A repeated chunk only keeps the program from being dropped."""
    program = state.registry.programs.get(chunk.hash)
    if program is None:
        if chunk.part != 0:
            state.refuse_program(chunk.hash, "program chunk", "its first part is not here any more: submit again")
            return
        if not 1 <= chunk.parts <= PROGRAM_BYTES // PROGRAM_CHUNK_BYTES * 2:
            state.refuse_program(chunk.hash, "program chunk", TOO_LARGE)
            return
        drop_spare_programs(state)
        program = state.registry.programs[chunk.hash] = Program([], chunk.parts, ended=NOT_YET_USED)
    if program.complete or chunk.part < len(program.parts):
        if state.rules.keeps_uploaded_programs and program.ended >= 0:
            # The program is being uploaded again, so a Submit will follow. Mark the program as awaiting it. Otherwise
            # the end of another job could drop the program first.
            program.ended = NOT_YET_USED
        return
    if chunk.part != len(program.parts) or chunk.parts != program.expected:
        expected = f"part {len(program.parts) + 1} of {program.expected} is the next"
        state.refuse_program(chunk.hash, "program chunk", f"{expected}, not {chunk.part + 1} of {chunk.parts}")
        return
    program.parts.append(chunk.data)
    if sum(map(len, program.parts)) > PROGRAM_BYTES:
        del state.registry.programs[chunk.hash]
        state.refuse_program(chunk.hash, "program too large", TOO_LARGE)
        return
    if len(program.parts) == program.expected:
        complete_program(state, chunk.hash, program)


def complete_program(state: ClusterState, name: str, program: Program) -> None:
    """Join the chunks of a program and verify its hash."""
    whole = b"".join(program.parts)
    if hashlib.sha256(whole).hexdigest() != name:
        del state.registry.programs[name]
        state.refuse_program(name, "program hash", "what has arrived has another hash: submit again")
        return
    program.parts, program.complete = [whole], True


def has_chunk(state: ClusterState, name: str, part: int) -> bool:
    program = state.registry.programs.get(name)
    return program is not None and (program.complete or part < len(program.parts))


def drop_spare_programs(state: ClusterState) -> None:
    """Drop the oldest unused programs, so that at most PROGRAMS_SPARE remain after a new one is added."""
    spare = [name for name, program in state.registry.programs.items() if program.ended >= 0]
    for name in spare[: max(0, len(spare) - PROGRAMS_SPARE + 1)]:
        del state.registry.programs[name]


def drop_programs(state: ClusterState) -> None:
    """Drop unused programs after a job has ended.

    A program is kept until one more job ends, because the next job often uses it again. A program that no job has used
    yet is still being uploaded or awaits its Submit, so only `drop_spare_programs` removes it.
    """
    used = {job.spec.program for job in state.jobs.values() if job.state in ("running", "finishing")}
    for name, program in list(state.registry.programs.items()):
        if name in used:
            program.ended = -1
        elif program.ended < 0:
            program.ended = state.registry.ended_count
        elif program.ended < state.registry.ended_count:
            del state.registry.programs[name]


# --- submission -------------------------------------------------------------------------------------


def submit(state: ClusterState, operation: Submit) -> None:
    """Create a job and emit its first events. A job with an invalid spec is created as failed."""
    if operation.job_id in state.registry.numbers or operation.job_id in state.registry.left:
        return  # The submitter is retrying, and the job already exists.
    number = state.registry.next_job
    state.registry.next_job += 1
    spec = operation.spec if state.rules.has_companions else earlier_rules.spec_of_version_5(operation.spec)
    if not (state.rules.sandboxes_guests and state.rules.lists_removals):
        # Legacy: release 0.6 ignores these fields, and all replicas must agree.
        spec = replace(spec, is_guest=False, belongs_to="")
    job = JobState(number, operation.job_id, spec, times=JobTimes(state.time_ms, began_s=state.leadership.utc_s))
    job.scheduler.answers = [(0, b"")]
    state.jobs[number] = job
    state.current_job = number
    state.registry.numbers[operation.job_id] = number
    removals.reuse_id(state, job)
    state.touch(job)
    state.note("job", number)
    problem = validate_spec(state, operation.spec) if is_id(operation.job_id) else "its id is none"
    if not problem and spec.serves:
        problem = companions.attach(state, job)
    if problem:
        job.state, job.error = "failed", problem
        ended(state, job)
        return
    if operation.spec.program:
        state.registry.programs[operation.spec.program].ended = -1
    state.changed.started.append(number)
    if operation.spec.caller:
        return  # A caller receives no init or client events, only the ends of its calls.
    events.emit(state, job, "init", values={"args": operation.spec.args})
    for client in state.live_clients:
        events.client_event(state, job, "client_joined", client)


def validate_spec(state: ClusterState, spec: JobSpec) -> str:
    """Return why the job spec is invalid, or "" if it is valid."""
    program = state.registry.programs.get(spec.program)
    if spec.program and (program is None or not program.complete):
        return f"the program {spec.program[:12]} is not here whole: submit again"
    if not (spec.scheduler or spec.caller) or not spec.node:
        return "a job needs a scheduler and a node"
    if len(spec.name) > NAME_CHARS:
        return f"the job's name has more than {NAME_CHARS} characters"
    if len(spec.owner) > NAME_CHARS:
        return f"the name of the job's owner has more than {NAME_CHARS} characters"
    return ""


# --- finishing --------------------------------------------------------------------------------------


def finish(state: ClusterState, job: JobState, action: Finish) -> str:
    """Apply a Finish action: mark the outputs as needed, and stop all other tasks. Return an error message or ""."""
    problem = validate_outputs(job, action.files[:PINNED_PER_ENTRY])
    if problem:
        return problem
    job.state, job.result.values = "finishing", action.values
    job.result.outputs, job.result.output_names = action.files, action.names
    job.feed.early, job.feed.withheld, job.scheduler.timers, job.feed.withheld_bytes = [], {}, {}, 0
    state.changed.ended.append(job.number)
    state.note("finishing", job.number)
    state.touch(job)
    pin_more(state, job)
    stop_others(state, job)
    if not job.spec.keep or not state.rules.keeps_ended_jobs:
        # Ending the job would delete outputs that a slow or suspended submitter has yet to fetch.
        if not (job.result.outputs and state.rules.awaits_collection):
            events.set_timer(state, job, "", FINISHING_MS)
    elif job.result.outputs:
        kept.begin(state, job)
    else:
        # There are no outputs to collect, so the job ends on the next tick. Its values stay in the state.
        events.set_timer(state, job, "", 0)
    return ""


def finish_later(state: ClusterState, job: JobState, action: LongFinish) -> None:
    """Defer a Finish with too many outputs to decode in one entry. No further decisions are accepted meanwhile."""
    job.result.ending = Ending(action.values, action.unread_names, [action.unread_files])
    state.backlog.ending[job.number] = None


def continue_finish(state: ClusterState, job: JobState) -> None:
    """Decode the next batch of the outputs of a deferred Finish, and apply the Finish after the last batch."""
    ending = job.result.ending
    assert ending is not None
    if not ending.files and len(ending.unread) == 1:
        ending.unread = cut_prerequisites(ending.unread[0])
        if len(ending.unread) > 1:
            return  # Splitting the list was enough work for this log entry.
    ending.files += unpack_prerequisites(ending.unread.pop(0))
    if ending.unread:
        return
    job.result.ending = None
    del state.backlog.ending[job.number]
    problem = finish(state, job, Finish(ending.values, ending.files, unpack_names(ending.names)))
    if problem:
        state.fail_later(job, f"the scheduler's last answer is wrong: {problem}")


def validate_outputs(job: JobState, files: list[tuple[int, str]]) -> str:
    """Return why these outputs are invalid, or "" if they are valid."""
    for number, _ in files:
        task = job.tasks.get(number)
        if task is None:
            return f"finish names task {number}, which was never started"
        if task.released:
            return f"finish names task {number}, which was released"
        if task.state not in (OPEN, DONE, AGAIN):
            return f"finish names task {number}, which has no result: {task.error or 'it was killed'}"
    return ""


def pin_more(state: ClusterState, job: JobState) -> None:
    """Mark the next batch of the job's outputs as needed. There may be too many for a single log entry."""
    files = job.result.outputs[job.result.pinned : job.result.pinned + PINNED_PER_ENTRY]
    problem = (
        validate_outputs(job, files) if job.result.pinned else ""
    )  # `finish` has already validated the first batch.
    if problem:
        state.fail_later(job, f"the scheduler's last answer is wrong: {problem}")
        return
    job.result.pinned += len(files)
    for number in dict.fromkeys(number for number, _ in files):
        pin(state, job, job.tasks[number])
    if job.result.pinned < len(job.result.outputs):
        state.backlog.pinning[job.number] = None
    else:
        state.backlog.pinning.pop(job.number, None)


def pin(state: ClusterState, job: JobState, task: Task) -> None:
    """Mark the task's result as needed, and recompute it if it is lost."""
    task.pinned = True
    if result_locations.available(state, job, task):
        result_locations.protect(state, job, task)
    elif tasks.must_rerun(state, job, task):
        tasks.recompute(state, job, task)


def stop_others(state: ClusterState, job: JobState) -> None:
    """Start killing the unfinished tasks on which none of the job's outputs depends."""
    if not job.open:
        return
    kept: dict[int, None] = {}
    work = [number for number, _ in job.result.outputs]
    left = state.rules.per_entry(STOPPED_PER_ENTRY)
    # Find the tasks that the outputs depend on. This search is bounded, and `stop_unwanted` later decides about the
    # tasks that it did not reach.
    while work and left:
        number, left = work.pop(), left - 1
        if number in kept or number not in job.open:
            continue
        kept[number] = None
        work += job.tasks[number].inputs
    job.result.stopping = job.open.copy()
    for number in kept:
        job.result.stopping.discard(number)
    if state.rules.defers_work and not work:
        # Cancel the assigned attempts of unneeded tasks at once. Queued tasks need no cancelling, because they are not
        # placed while the job is stopping (see `task_queues.first_of`).
        for client_id in job.placement.clients:
            stop_at(state, job, state.clients.get(client_id))
    stop_more(state, job)


def stop_at(state: ClusterState, job: JobState, client: Client | None) -> None:
    assigned = client.attempts.get(job.number, {}) if client is not None else {}
    for number, attempt in list(assigned.items()):
        if number in job.result.stopping:
            attempts.detach(state, job, job.tasks[number], attempt, cancel=True)


def stop_more(state: ClusterState, job: JobState) -> None:
    """Kill the next batch of a finishing job's unneeded tasks.

    The highest task numbers go first, so that each task is killed before its prerequisites.
    """
    for number in job.result.stopping.take_highest(state.rules.per_entry(STOPPED_PER_ENTRY)):
        if state.rules.defers_work:
            stop_unwanted(state, job, number)
        else:
            tasks.kill(state, job, job.tasks[number])
    if job.result.stopping:
        state.backlog.stopping[job.number] = None
    elif job.number in state.backlog.stopping:
        del state.backlog.stopping[job.number]
        rebuild_queues(state, job)


def stop_unwanted(state: ClusterState, job: JobState, number: int) -> None:
    """Kill the task unless one of the job's outputs depends on it.

    Tasks are visited from the highest number down, so every remaining task with a higher number contributes to an
    output. This task therefore contributes too if it is an output or if another task still needs it.
    """
    backlog = state.backlog
    if job.number in backlog.pinning or (backlog.linking and any(owner == job.number for owner, _ in backlog.linking)):
        # Outputs or prerequisites are still being recorded, so it is not known yet whether the task is needed. Decide
        # later.
        job.result.stopping.add(number)
    elif not (task := job.tasks[number]).wanted:
        tasks.kill(state, job, task)
    elif task.last_attempt:
        # The task is needed, but `stop_at` may have cancelled its attempt, so queue it again.
        place_again(state, job, task)


def collected(state: ClusterState, job: JobState) -> None:
    """End a finishing job whose submitter has fetched the outputs, unless they are to be retained."""
    if job.state == "finishing" and job.number not in state.retention.kept:
        over(state, job, "done", "")


def end_kept(state: ClusterState, number: int) -> None:
    """End a finishing job once clients have collected its outputs for retention."""
    job, row = state.try_work_on(number), state.retention.kept.get(number)
    if job is not None and job.state == "finishing" and row is not None and row.is_whole:
        over(state, job, "done", "")


def not_collected(state: ClusterState, job: JobState) -> None:
    """End a finishing job whose outputs were not collected in time."""
    waited = f"its outputs were not collected within {FINISHING_MS // 60_000} minutes"
    over(state, job, "done", waited if job.result.outputs or not job.spec.keep else "")


# --- ending -----------------------------------------------------------------------------------------


def over(state: ClusterState, job: JobState, outcome: str, error: str) -> None:
    """End the job with the given outcome, and free everything except a summary."""
    if job.state == "running":
        state.changed.ended.append(job.number)
    job.state, job.error = outcome, error[:ERROR_BYTES]
    if outcome != "done":
        job.result.outputs, job.result.output_names = [], []
    state.note("over", job.number, outcome)
    state.touch(job)
    if state.permits.limits:
        permits.job_over(state, job)
    hosts.job_over(state, job)
    for client_id in job.placement.clients:
        remove_from_client(state, job, client_id)
    if state.sessions.draining:
        draining.job_over(state, job)
    if state.sessions.copy_sources:
        result_copies.job_over(state, job)
    if job.number in state.retention.kept:
        kept.forget_job(state, job)
    if (companion := companions.of(state, job)) is not None:
        companion.result.values = b"null"
        over(state, companion, "done", "")
    ended(state, job)


def remove_from_client(state: ClusterState, job: JobState, client_id: str) -> None:
    """Remove the job's attempts, results and other records from a client, and notify the client."""
    client = state.clients.get(client_id)
    if client is None:
        return
    take_attempts(state, job, client)
    held = client.holds.get(job.number)
    if held is not None and len(held.words) > FREED_WORDS:
        # Wrap the set, so that `free_garbage` drops it whole instead of emptying it. A snapshot in progress may still
        # be reading the set.
        state.entry.garbage.append({job.number: held})
    for table in (
        client.holds,
        client.needed_results,
        client.uses,
        client.avoids,
        client.pauses,
        client.failure_streaks,
    ):
        table.pop(job.number, None)
    was_known = job.number in client.known_jobs
    client.known_jobs.pop(job.number, None)
    if was_known and client.alive:
        state.notify(client, JobEnded(job.number))


def take_attempts(state: ClusterState, job: JobState, client: Client) -> None:
    """Remove all of the job's attempts from a client at once, since removing them one by one would be too slow."""
    assigned = client.attempts.pop(job.number, None)
    if not assigned:
        return
    if any(client.attempts.values()):
        kinds = Counter(map(attrgetter("kind"), assigned.values()))
        client.args_bytes -= sum(len(job.tasks[number].args) for number in assigned)
    else:
        kinds = Counter({READY: client.ready, WAITING: client.waiting, ASIDE: client.aside})
        client.args_bytes = 0
    for kind, count in kinds.items():
        if count:
            state.count_attempt(client, job, kind, -count)
    # Always have placement examine this client again. Even removing attempts that occupy no slot reduces `args_bytes`,
    # which also limits how many attempts the client can take.
    state.placement.stale_capacity[client.id] = None
    if len(assigned) > FREED_WORDS // 2:
        state.entry.garbage.append(assigned)


def ended(state: ClusterState, job: JobState) -> None:
    """Reduce an ended job to its summary, and forget the oldest summaries if there are too many."""
    job.times.ended_ms, job.times.ended_s = state.time_ms, state.leadership.utc_s
    state.backlog.forget(job.number)
    if job.tasks:
        state.entry.garbage.append(job.tasks)
    if len(job.feed.events) > FEW:
        state.entry.garbage.append(job.feed.events)
    job.reduce()
    state.registry.declined_jobs.pop(job.number, None)
    drop_queues(state, job)
    for rerun in [key for key in state.placement.reruns if key[0] == job.number]:
        del state.placement.reruns[rerun]
    for key in [key for key in state.placement.urgent if key[0] == job.number]:
        del state.placement.urgent[key]
    state.placement.capacity.drop_special()
    if state.rules.forgets_variables:
        erasure.forget_variables(state, job)
    state.registry.ended[job.number] = None
    state.registry.ended_count += 1
    state.changed.over.append(job)
    state.registry.ended_bytes += size_of_ended(job)
    drop_programs(state)
    while len(state.registry.ended) > JOBS_KEPT or state.registry.ended_bytes > ENDED_STATE_BYTES:
        oldest = state.jobs[next(iter(state.registry.ended))]
        forget(state, oldest.number)
        # Do not remember the id of a caller's job, because a caller may use the same id again.
        if state.rules.keeps_ended_jobs and not oldest.spec.caller:
            keep_id(state, oldest.job_id)


def keep_id(state: ClusterState, job_id: str) -> None:
    """Remember the id of a forgotten job, so that a submitter that retries does not run the job a second time."""
    state.registry.left[job_id] = state.time_ms
    forget_ids(state, 2)  # Expire up to two ids for each new one, so that the table stays bounded.


def forget_ids(state: ClusterState, most: int) -> None:
    """Drop at most `most` of the oldest remembered job ids, if the table is too large or the ids have expired."""
    left = state.registry.left
    for name, when_ms in list(islice(left.items(), most)):
        if len(left) > JOB_IDS_KEPT or when_ms < state.time_ms - MESSAGE_MS:
            del left[name]


def forget(state: ClusterState, number: int) -> None:
    """Remove the summary of an ended job from the state."""
    job = state.jobs.pop(number)
    state.registry.ended_bytes -= size_of_ended(job)
    del state.registry.ended[number], state.registry.numbers[job.job_id]


def remove(state: ClusterState, operation: RemoveJob) -> None:
    """Remove an ended job and its retained outputs. A running job must be cancelled first."""
    job = state.try_work_on(operation.job)
    row = state.retention.kept.get(operation.job)
    for known in (job, row):
        owner = known.spec.owner if isinstance(known, JobState) else known.owner if known is not None else ""
        if known is not None and (known.job_id != operation.job_id or operation.user not in ("", owner)):
            state.refuse("another job has this number")
            return
    if job is not None and job.state in ("running", "finishing"):
        state.refuse("the job runs", job)
        return
    if row is not None:
        kept.remove(state, row)
    if job is not None:
        forget(state, operation.job)
    state.changed.removed.append((operation.job_id, operation.user))
    if state.rules.lists_removals and operation.job_id not in state.registry.numbers:
        removals.record(state, operation.job_id, operation.user)
        state.changed.erased.append(operation.job)
        if job is not None:
            _leave_no_trace(state, job)


def _leave_no_trace(state: ClusterState, job: JobState) -> None:
    """Drop a removed job's program unless another job needs it, and keep a delayed Submit from reviving the job."""
    program = state.registry.programs.get(job.spec.program)
    if program is not None and 0 <= program.ended < NOT_YET_USED:
        del state.registry.programs[job.spec.program]
    if not job.spec.caller:
        keep_id(state, job.job_id)


def size_of_ended(job: JobState) -> int:
    return len(job.result.values) + len(job.spec.args) + sum(map(len, job.result.published)) + job.calls.account.size


def fail_marked(state: ClusterState) -> None:
    """Fail the jobs that the last operation marked with `ClusterState.fail_later`."""
    for number, error in state.entry.jobs_to_fail.items():
        job = state.work_on(number)
        if job.state in ("running", "finishing"):
            over(state, job, "failed", error)
    state.entry.jobs_to_fail.clear()
    state.current_job = NO_JOB

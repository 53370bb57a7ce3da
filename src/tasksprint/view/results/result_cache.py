"""The result cache, which avoids rerunning tasks that already ran in this job or an earlier one.

A task that specifies a cache version has an identity: a digest of the job's node command, the task's name, arguments
and version, and the identities of its prerequisites. Its seed is derived from the identity, so it gives the same result
in every job. The cache holds only the values that were sent to the scheduler, and evicts the least recently used above
RESULT_CACHE_BYTES. The full result is deleted with its job, and is recomputed if a task needs it.

The value of an Executor's call may be too large for the log. The client that computed it then keeps the whole result
(`storage.cached_results`), and the entry names that client. On a hit, the client counts as the holder of the task's
result at once. If it has evicted the result or finds it damaged, the result is lost like any other, and recomputed.

The identity also covers a quorum, so a task with one never reuses a result that fewer clients have agreed on.

The entry of an Executor's call also records a digest of its code, and serves no call with another. The digest is no
part of the identity, so an edit leaves the call's seed as it is, and the new result replaces the old one. An entry from
before version 10 of the rules has no digest, and gets that of the first call that finds it.

Likewise, it serves no script that has other values for the variables that the call has asked for (`asked_variables`).

An entry's key includes the job's owner, so it serves only that user. Entries from before version 6 of the rules have no
owner, and serve only holders of the cluster secret.
"""

from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from tasksprint.basics import codec
from tasksprint.limits import RESULT_CACHE_BYTES
from tasksprint.view.client_changes import CachedResult
from tasksprint.view.operations import Done, StartTask, pack
from tasksprint.view.results import asked_variables
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.job_state import JobState
from tasksprint.view.state.records import Client, Task
from tasksprint.view.tasks import vote_tally

# Each cache entry counts as this many bytes towards the cache's size limit, plus the size of its values.
ENTRY_BYTES = 100


class CacheEntry(Struct, array_like=True, frozen=True, gc=False):
    """The digest and size of a cached result, and the values that were sent to the scheduler."""

    digest: bytes
    size: int
    values: dict[str, bytes]
    holder: str = ""  # The client that keeps the whole result, if any.
    code: str = ""  # The digest of the code that has computed the result, or "" if that is unknown.
    is_current: bool = False  # Legacy: whether it has been stored or looked up since version 11 of the rules.
    alias: str = ""  # Legacy: if set, this is no entry, and the call's entry has this key of an earlier release.
    variables: bytes = b""  # The checksums of the variables that the call or its inputs have asked for,
    of_variables: bytes = b""  # and a digest of their values.


def identity(state: ClusterState, job: JobState, action: StartTask) -> bytes:
    """Return the digest that identifies a task in the result cache. The task must specify a cache version."""
    parts = [pack(job.spec.node), action.name.encode(), action.cache.encode()]
    # In a job driven by a caller (such as an Executor), the cache version already identifies the whole call. The
    # arguments are left out there, because they contain code.
    if not job.spec.caller:
        parts.append(action.args)
        for number, key in action.prerequisites:
            parts += (job.tasks[number].identity, key.encode())
    # Include the quorum and the compared keys, so that a task never reuses a result on which fewer clients agreed, or
    # of which other values were compared.
    if action.quorum > 1 and state.rules.cache_covers_quorum:
        parts.append(pack(["quorum", action.quorum, sorted(action.keys)]))
    return codec.digest(*parts)


def with_former_key(state: ClusterState, job: JobState, action: StartTask) -> StartTask:
    """Legacy: return the action with its call's key of an earlier release, if only that key has a usable entry.

    The task then also gets that release's seed, so a result that has to be recomputed equals the cached one.
    """
    current, former = identity(state, job, action), replace(action, cache=action.former_cache)
    if key_of(state, job, current) in state.cached.entries or may_use_unowned(state, job, current):
        return action
    known_as = identity(state, job, former)
    is_owned = state.rules.finds_own_former_keys and key_of(state, job, known_as) in state.cached.entries
    return former if is_owned or may_use_unowned(state, job, known_as) else action


def with_migrated_key(state: ClusterState, job: JobState, action: StartTask) -> StartTask:
    """Legacy: return the action with the key under which an earlier release has stored its result, if there is one.

    That entry gets today's digest of the code, and today's key an alias, so that the earlier keys are needed only once.
    The task has that release's seed, as with `with_former_key`.
    """
    own = key_of(state, job, identity(state, job, action))
    alias = state.cached.entries[own].alias if own in state.cached.entries else ""
    if alias:
        _replace(state, own, None)
    for cache, code in [(alias, action.code)] if alias else action.former_keys:
        former = replace(action, cache=cache)
        key = _stored_key(state, job, identity(state, job, former))
        entry = state.cached.entries.get(key)
        if entry is None or entry.alias or (key != own and own in state.cached.entries):
            continue
        if entry.code in ("", code, action.code):
            state.cached.entries[key] = replace(entry, code=action.code)
            state.cached.changes += 1
        elif not alias:
            continue
        if cache != action.cache:
            _replace(state, own, CacheEntry(b"", 0, {}, is_current=True, alias=cache))
        return former
    return action


def has_former_entries(state: ClusterState) -> bool:
    """Legacy: return whether a call may need its earlier keys. Entries that nothing has used since are the first."""
    return not all(entry.is_current for entry in islice(state.cached.entries.values(), 1))


def _replace(state: ClusterState, key: bytes, entry: CacheEntry | None) -> None:
    """Remove an entry, and add another in its place as the most recently used."""
    if (before := state.cached.entries.pop(key, None)) is not None:
        state.cached.size -= size_of(before)
    if entry is not None:
        state.cached.entries[key] = entry
        state.cached.size += size_of(entry)
    state.cached.changes += 1


def _stored_key(state: ClusterState, job: JobState, known_as: bytes) -> bytes:
    key = key_of(state, job, known_as)
    return known_as if key not in state.cached.entries and may_use_unowned(state, job, known_as) else key


def validate_inputs(job: JobState, action: StartTask) -> str:
    """Return an error if the task is cached but one of its prerequisites is not, or else ""."""
    if action.cache and not job.spec.caller:
        for number, _ in action.prerequisites:
            if not job.tasks[number].identity:
                return f"it names a version for the cache, so its prerequisite {number} must do that, too"
    return ""


def key_of(state: ClusterState, job: JobState, known_as: bytes) -> bytes:
    if not state.rules.cache_entries_have_owners:
        return known_as
    return codec.digest(b"owner", job.spec.owner.encode(), known_as)


def find(state: ClusterState, job: JobState, task: Task) -> CacheEntry | None:
    """Look up the task in the cache. An entry is used only if it has all requested values, or a usable holder."""
    entry = state.cached.entries.get(key := _stored_key(state, job, task.identity))
    if entry is None or entry.alias:
        return None
    entry = replace(entry, code=entry.code or task.spec.code, is_current=state.rules.migrates_cache_entries)
    _replace(state, key, entry)
    of_variables = asked_variables.digest(job, task.number, entry.variables)
    if task.spec.code not in ("", entry.code) or of_variables != entry.of_variables:
        return None
    return entry if holder_of(state, entry) or all(name in entry.values for name in task.spec.keys) else None


def holder_of(state: ClusterState, entry: CacheEntry) -> Client | None:
    """Return the client that keeps the entry's whole result, if it can supply it now."""
    client = state.clients.get(entry.holder)
    if client is None or not client.alive or client.draining is not None or vote_tally.is_distrusted(client):
        return None
    return client


def key_for_client(state: ClusterState, job: JobState, task: Task) -> bytes:
    """Return the key under which a client caches the task's result, or b"" if it must not."""
    is_cached = task.identity and job.spec.caller and state.rules.caches_on_clients
    return key_of(state, job, task.identity) if is_cached else b""


def cached_result(state: ClusterState, job: JobState, task: Task) -> CachedResult:
    return CachedResult(task.number, key_for_client(state, job, task), task.digest)


def is_on_client(state: ClusterState, job: JobState, task: Task) -> bool:
    """Return whether a client keeps the task's result for later jobs."""
    entry = state.cached.entries.get(key_for_client(state, job, task))
    return entry is not None and bool(entry.holder)


def may_use_unowned(state: ClusterState, job: JobState, known_as: bytes) -> bool:
    """Return whether the identity has an entry from before entries had owners, and the job may use it."""
    entry = state.cached.entries.get(known_as) if job.spec.privileged else None
    # Legacy: earlier releases cached the exceptions of Executor calls, as JSON strings that begin with "e" or "b". Skip
    # those.
    return entry is not None and not (job.spec.caller and entry.values.get("value", b"").startswith((b'"e', b'"b')))


def keep(state: ClusterState, job: JobState, task: Task, report: Done, client: Client) -> None:
    """Add the result that `client` has reported to the cache, if it is cacheable."""
    if report.unfit or not report.cacheable:
        return
    key = key_of(state, job, task.identity)
    holder = client.id if report.is_cached and key_for_client(state, job, task) else ""
    is_usable = holder or all(name in report.values for name in task.spec.keys)
    if not (is_usable or is_on_client(state, job, task)):
        return
    if not is_usable:  # The earlier holder could not supply the result, and this client has no room for it.
        _replace(state, key, None)
        return
    is_current, asked = state.rules.migrates_cache_entries, _asked_variables(state, job, task, report)
    entry = CacheEntry(report.digest, report.size, report.values, holder, task.spec.code, is_current)
    _replace(state, key, replace(entry, variables=asked, of_variables=asked_variables.digest(job, task.number, asked)))
    if state.cached.size > RESULT_CACHE_BYTES:
        # Evict down to 99% of the limit, so that evictions are rare. Python is slow to find a dict's first key after
        # many deletions.
        evict(state, RESULT_CACHE_BYTES - (RESULT_CACHE_BYTES // 100 if state.rules.evicts_in_batches else 0))


def _asked_variables(state: ClusterState, job: JobState, task: Task, report: Done) -> bytes:
    """Return those of a call and of the calls whose results it has got. One without an entry may have asked for all."""
    if not (description := asked_variables.description(job, task.number)):
        return b""
    found = set(asked_variables.split(report.variables))
    for source in (job.tasks[number] for number in task.inputs):
        if source.identity:
            entry = state.cached.entries.get(_stored_key(state, job, source.identity))
            is_known = entry is not None and entry.digest == source.digest
            found.update(asked_variables.split(entry.variables) if entry and is_known else description)
    return asked_variables.joined(found)


def evict(state: ClusterState, size: int) -> None:
    """Evict the least recently used entries until the cache takes at most `size` bytes."""
    gone = []
    for name, entry in state.cached.entries.items():
        if state.cached.size <= size:
            break
        state.cached.size -= size_of(entry)
        gone.append(name)
    for name in gone:
        del state.cached.entries[name]


def size_of(entry: CacheEntry) -> int:
    return ENTRY_BYTES + sum(map(len, entry.values)) + sum(map(len, entry.values.values())) + len(entry.variables)

"""The checkers of a history. Each yields its anomalies, as sentences that begin with the anomaly's name."""

import itertools
import re
from collections import defaultdict
from functools import cache

from tests.soak import calls
from tests.soak.workloads import EXECUTOR_KINDS, JOB_KINDS


def check(operations, attempts):
    return [
        *check_outcomes(operations),
        *check_results(operations),
        *check_actor(operations, "small"),
        *check_actor(operations, "large"),
        *check_effects(operations, attempts),
        *check_job_list(operations),
    ]


def succeeded(operations, *kinds):
    return [each for each in operations if each["kind"] in kinds and "value" in each]


def is_documented(operation):
    """Return whether a call failed because three machines died while they had it, as docs/reliability.md says."""
    return bool(re.match(r"CallFailed: .*\b3 clients died while they had", operation.get("error", ""), re.DOTALL))


def check_outcomes(operations):
    """Every operation ends, and none fails except as documented. Every workload has run."""
    for each in operations:
        if "ended" not in each:
            yield f"unfinished: {each['kind']} #{each['id']}, which began at {each['began']:.1f}, never ended"
        elif "error" in each and not is_documented(each):
            yield f"error: {each['kind']} #{each['id']} at {each['ended']:.1f}: {each['error']}"
    for kind in (*EXECUTOR_KINDS, *JOB_KINDS, "job again"):
        if not succeeded(operations, kind):
            yield f"untested: no operation of the kind {kind} succeeded"


def check_results(operations):
    """Every result equals that of plain Python, or that of the same command on the undisturbed cluster."""
    undisturbed = {each["argument"]["program"]: each["value"] for each in succeeded(operations, "undisturbed")}
    for each in succeeded(operations, "command", *EXPECTED):
        kind, argument = each["kind"], each["argument"]
        expected = undisturbed.get(argument["program"]) if kind == "command" else EXPECTED[kind](argument)
        if each["value"] != expected:
            yield f"wrong result: {kind} #{each['id']} returned {each['value']!s:.200} instead of {expected!s:.200}"


def mixed(bounds):
    return [calls.mix(number) for number in range(*bounds)]


@cache
def chained(turn):
    value = b""
    for step in range(3):
        value = calls.grow(value, turn * 10 + step)
    return calls.digest(value)


@cache
def stored(number):
    return calls.digest(calls.table(), calls.grow(b"", number))


def job_answer(turn):
    values = [turn * 10 + part for part in range(6)]
    return [{"seen": values}, {"out.txt": calls.digest(f"{values}\n".encode() * 5000)}]


EXPECTED = {
    "submit": mixed, "map": mixed, "range": mixed, "chain": chained, "stored": stored,
    "job": job_answer, "job again": job_answer,
}  # fmt: skip


def check_actor(operations, kind):
    """The final list has each acknowledged number once and in order, and each answer describes a prefix of it."""
    reads = succeeded(operations, f"{kind} read")
    if not reads:
        yield f"actor unread: {kind} could not be read at the end"
        return
    final, appends = reads[0]["value"], [each for each in operations if each["kind"] == kind]
    digests = list(itertools.accumulate(final, calls.fold, initial=""))
    places = {number: place for place, number in enumerate(final, 1)}
    if len(places) != len(final):
        yield f"actor duplicate: {kind} has a number twice"
    if final != sorted(final):
        yield f"actor order: {kind} is not in the order of submission"
    if unknown := set(final) - {each["argument"] for each in appends}:
        yield f"actor phantom: {kind} has {sorted(unknown)[:5]}, which nobody appended"
    for each in appends:
        place = places.get(each["argument"])
        if "value" in each and place is None:
            yield f"actor loss: {kind} lacks the acknowledged {each['argument']}"
        elif "value" in each and each["value"] != [place, digests[place]]:
            yield f"actor answer: that of {kind} to {each['argument']} describes no prefix of the final list"
        elif is_documented(each) and place is not None:
            yield f"actor phantom: {kind} has {each['argument']}, whose call failed"


def check_effects(operations, attempts):
    """Attempts with side effects that share a limit of 1 never overlap, and a call returns only after it has run."""
    latest = None
    for attempt in sorted(attempts, key=lambda each: each["first"]):
        if latest and attempt["first"] < latest["last"]:
            yield f"overlap: {latest} and {attempt}"
        if not latest or attempt["last"] > latest["last"]:
            latest = attempt
    known = {(each["number"], each["id"]) for each in attempts}
    for each in succeeded(operations, "effect"):
        if (each["argument"], each["value"]) not in known:
            yield f"no effect: call {each['argument']} returned without having run"


def check_job_list(operations):
    """Each acknowledged job is listed once, and is done. No job is listed twice."""
    lists = succeeded(operations, "job list")
    if not lists:
        yield "jobs unlisted: the jobs could not be listed at the end"
        return
    states = defaultdict(list)
    for name, state in lists[0]["value"]:
        states[name].append(state)
    for each in operations:
        if each["kind"] in JOB_KINDS:
            name = f"job{each['argument']}" if each["kind"] == "job" else each["argument"]["name"]
            if len(states[name]) > 1 or (not states[name] and "value" in each):
                yield f"job count: {name} is listed {len(states[name])} times"
            elif states[name] not in ([], ["done"]):
                yield f"job state: {name} is {states[name][0]}"


def check_log(name, text):
    """No daemon logs a traceback or diverges from the others."""
    for line in text.splitlines():
        if re.search(r"Traceback \(most recent|diverge|digest.*differ", line):
            yield f"log: {name}: {line[:300]}"

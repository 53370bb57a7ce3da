"""Program output that is just within the limits of the protocols, and output that violates them.

Valid output must work like any other. Invalid output must fail only the task or the job that produced it.
"""

import json
from collections.abc import Callable

from tasksprint.basics.names import BROWSER
from tasksprint.limits import (
    ARGS_BYTES,
    JSON_DEPTH,
    KEYS_MAX,
    KIB,
    NAME_CHARS,
    PART_ACTIONS,
    PUBLISHED_BYTES,
    VALUES_BYTES,
    VALUES_MAX_BYTES,
)

SAFE_INTEGER = 1 << 53
ODD_TEXT = 'a "quoted" \\ back\u0000slash, {"$file": 1}, \u2028 and 😀'
ODD_KEY = (ODD_TEXT * NAME_CHARS)[:NAME_CHARS]


def nested(depth: int, core: object = 0) -> bytes:
    """Return the JSON text of `core` inside `depth` nested lists."""
    return b"[" * depth + json.dumps(core).encode() + b"]" * depth


# --- valid output at the limits -----------------------------------------------------------------------------

EXTREMES = ("depth", "numbers", "keys", "size", "names", "length")


def extreme_pieces(kind: str, number: int) -> dict[str, bytes]:
    """Return the pieces of a task result that is exactly at the protocol limit named `kind`. Their contents are derived
    from `number`.
    """
    value = b"%d" % number
    match kind:
        case "depth":
            return {"value": nested(JSON_DEPTH, number)}
        case "numbers":
            numbers = b"%d,-%d,1.7976931348623157e308,5e-324,-0.0,1.50" % (SAFE_INTEGER, SAFE_INTEGER)
            return {"value": b"[%b,%d]" % (numbers, number)}
        case "keys":
            return {"value": value, **{f"{place}": value for place in range(KEYS_MAX - 1)}}
        case "size":
            return {"value": b'"%b"' % (value * VALUES_BYTES)[: VALUES_BYTES - KIB]}
        case "names":
            return {"value": json.dumps([ODD_TEXT, number]).encode(), ODD_KEY: value}
        case _:
            return {"value": value, "rest": json.dumps("\u0000" * (1 << 17)).encode()}


def padded(line: bytes) -> bytes:
    """Return the same message padded with spaces and an unknown field."""
    field = b'"unknown":%b,' % nested(JSON_DEPTH // 2)
    return b"{" + b" " * (1 << 16) + field + line.lstrip()[1:]


# --- output that violates the protocol ----------------------------------------------------------------------


def _done(result: bytes) -> Callable[[int], bytes]:
    return lambda task: b'{"type":"done","task":%d,"result":%b}\n' % (task, result)


ILLEGAL_OUTCOMES: dict[str, Callable[[int], bytes]] = {
    "no JSON": lambda task: b'{"type":"done","task":%d,\n' % task,
    "no UTF-8": lambda task: b'{"type":"log","text":"\xff"}\n',
    "no object": lambda task: b"[1]\n",
    "an unknown type": lambda task: b'{"type":"frobnicate"}\n',
    "ready again": lambda task: b'{"type":"ready","version":1,"tasks":["a"]}\n',
    "another task": lambda task: b'{"type":"done","task":%d,"result":{}}\n' % (task + 1),
    "too deep": _done(b'{"value":%b}' % nested(JSON_DEPTH + 1)),
    "much too deep": _done(b'{"value":%b}' % nested(100_000)),
    "too large a number": _done(b'{"value":%d}' % (SAFE_INTEGER + 1)),
    "an infinite number": _done(b'{"value":1e999}'),
    "too many keys": _done(json.dumps(dict.fromkeys(map(str, range(KEYS_MAX + 1)), 0)).encode()),
    "too long a key": _done(json.dumps({"k" * (NAME_CHARS + 1): 0}).encode()),
    "a file outside": _done(b'{"value":{"$file":"../../id"}}'),
    "no such file": _done(b'{"value":{"$file":"nothing"}}'),
    "a key that is missing": _done(b"{}"),
    "too large a value": _done(b'{"value":"%b"}' % (b"v" * VALUES_MAX_BYTES)),
    "a file without a name": _done(b'{"value":{"$file":""}}'),
    "a file at a fixed place": _done(b'{"value":{"$file":"/etc/hosts"}}'),
    "a file that is a number": _done(b'{"value":{"$file":1}}'),
    "its folder as a file": _done(b'{"value":{"$file":"../"}}'),
    "no type": lambda task: b'{"task":%d}\n' % task,
    "a wrong field": lambda task: b'{"type":"done","task":"%d"}\n' % task,
    "an empty checkpoint": lambda task: b'{"type":"checkpoint","task":%d}\n' % task,
    "a checkpoint outside": lambda task: b'{"type":"checkpoint","task":%d,"$file":"../x"}\n' % task,
}


# A function that builds a scheduler's protocol line, given the number of the event to answer and the number of the last
# event received.
AnswerLine = Callable[[int, int], bytes]


def _answer(actions: bytes) -> AnswerLine:
    def line(seq: int, last: int) -> bytes:
        rest = b',{"seq":%d}' % last if last > seq else b""
        return b'{"answers":[{"seq":%d,"actions":[%b]}%b],"more":false}\n' % (seq, actions, rest)

    return line


def _next_task(seq: int) -> int:
    """Return the next task number of an `IllegalScheduler`, which starts three tasks at its first event."""
    return 1 if seq == 1 else 4


def _killed(seq: int, last: int) -> bytes:
    """Return an answer that starts a task, kills it, and then uses its result as an output of the job.

    The task must be a new one, because an older task might already be done.
    """
    actions = b'{"action":"start_task","task":#,"name":"square"},{"action":"kill_task","task":#},'
    actions += b'{"action":"finish","files":[[#,"value"]]}'
    return _answer(actions.replace(b"#", b"%d" % _next_task(seq)))(seq, last)


def _start(more: bytes, *, before: bytes = b"") -> AnswerLine:
    """Return an answer that starts the next task with the invalid fields `more`."""
    action = b'%b{"action":"start_task","task":%d,"name":"square",%b}'
    return lambda seq, last: _answer(action % (before, _next_task(seq), more))(seq, last)


ILLEGAL_ANSWERS: dict[str, AnswerLine] = {
    "no JSON": lambda seq, last: b"what?\n",
    "no UTF-8": lambda seq, last: b'{"answers":[{"seq":%d}],"x":"\xff"}\n' % seq,
    "two answers in one": lambda seq, last: b'{"answers":[{"seq":%d}],"saved":1}\n' % seq,
    "an event that was not told": lambda seq, last: b'{"answers":[{"seq":%d}]}\n' % (seq + 1_000_000),
    "an unknown action": _answer(b'{"action":"frobnicate"}'),
    "too deep": _answer(b'{"action":"start_task","task":9,"name":"step","args":%b}' % nested(JSON_DEPTH + 1)),
    "much too deep": _answer(b'{"action":"finish","values":%b}' % nested(100_000)),
    "too large a number": _answer(b'{"action":"finish","values":%d}' % (SAFE_INTEGER + 1)),
    "too large values": _answer(b'{"action":"finish","values":"%b"}' % (b"v" * VALUES_MAX_BYTES)),
    "too many actions": _answer(b",".join([b'{"action":"release","task":1}'] * (PART_ACTIONS + 1))),
    "too long a name": _answer(b'{"action":"set_timer","name":"%b","delay_s":1}' % (b"n" * (NAME_CHARS + 1))),
    "too large arguments": _start(b'"args":"%b"' % (b"a" * ARGS_BYTES)),
    "an output outside": _answer(b'{"action":"finish","files":{"../x":[1,"value"]}}'),
    "too much at once to watchers": _answer(b'{"action":"publish","value":"%b"}' % (b"p" * PUBLISHED_BYTES)),
    "too deep for watchers": _answer(b'{"action":"publish","value":%b}' % nested(JSON_DEPTH + 1)),
    "ready again": lambda seq, last: b'{"ready":{"version":1}}\n',
    "a state that nobody wants": lambda seq, last: b'{"saved":1}\n',
    "an end without the last event": lambda seq, last: b'{"answers":[],"more":false}\n',
}

# --- well-formed answers that are invalid in the job's state ------------------------------------------------

WRONG_ANSWERS: dict[str, AnswerLine] = {
    "another task than the next": _answer(b'{"action":"start_task","task":77,"name":"square"}'),
    "a quorum without replicas": _start(b'"quorum":2'),
    "a browser that is believed": _start(b'"labels":["%b"]' % BROWSER.encode()),
    "a cause that never was": _start(b'"cause":77'),
    "an input that never was": _start(b'"prerequisites":[[77,"value"]]'),
    "an input that has no version": _start(
        b'"cache":"1","prerequisites":[[0,"value"]]', before=b'{"action":"start_task","task":0,"name":"square"},'
    ),
    "the end of a task that never was": _answer(b'{"action":"kill_task","task":77}'),
    "the result of a task that never was": _answer(b'{"action":"finish","files":[[77,"value"]]}'),
    "a result that was released": _answer(b'{"action":"release","task":1},{"action":"finish","files":[[1,"value"]]}'),
    "the result of a task that was killed": _killed,
}

"""Describes the script's variables to the result cache, which compares those that a call has asked for.

The description goes through the log, and a cache entry keeps a digest of some of it (`view.results.asked_variables`).
So it says nothing of a value that is withheld, and a credential gets a digest that is slow to guess from.
"""

import hashlib
import os
from collections import defaultdict
from collections.abc import Container, Mapping
from functools import cache

from tasksprint.executor.caller_code import variable_kinds as kinds
from tasksprint.worker.asked_variables import EVERY, PREFIXES, checksum_of

DIGEST_BYTES = 8


def describe(values: Mapping[str, str | None], assigned: Container[str], *, is_kept: bool) -> dict[bytes, bytes]:
    """Return a digest for the checksum of each request that these variables answer.

    A value is None if it is withheld. `is_kept` is whether the cluster outlasts the script.
    """
    parts = defaultdict[bytes, list[bytes]](list, {checksum_of(EVERY, is_users=False): []})
    for text, value in sorted(values.items()):
        name = os.fsencode(text)
        is_slow = is_kept and value is not None and kinds.is_credential(text, value)
        digest = _digest(name, None if value is None else os.fsencode(value), is_slow=is_slow)
        parts[checksum_of(name, is_users=True)].append(digest)
        if kinds.counts(text, value, is_assigned=text in assigned):
            groups = (prefix + EVERY for prefix in (b"", *PREFIXES.values()) if name.startswith(prefix))
            for request in (name, *groups):
                parts[checksum_of(request, is_users=False)].append(digest)
    return {key: hashlib.blake2b(b"".join(each), digest_size=DIGEST_BYTES).digest() for key, each in parts.items()}


@cache
def _digest(name: bytes, value: bytes | None, *, is_slow: bool) -> bytes:
    if is_slow and value is not None:
        return hashlib.scrypt(value, salt=name, n=1 << 14, r=8, p=1)  # The parameters of RFC 7914 for logins.
    return hashlib.blake2b(name if value is None else b"%b=%b" % (name, value)).digest()

"""Finds the instances that have stored a hash which depends on a text, as after `self.code = hash(self.name)`.

The hash of a text is different in a worker, so a set or a dict does not find an equal instance that a call creates.
Computing it again would only move the fault, because a call's arguments have the script's hash too.

A call raises if its functions or classes create other instances by the name of the class. `text_hashes` covers
anything else that the script builds with `hash`, such as a Bloom filter.
"""

import os
import sys
from collections.abc import Container, Iterable
from enum import Enum
from itertools import islice, permutations
from typing import Any

from tasksprint.executor.caller_code.imported_code import functions_of
from tasksprint.executor.caller_code.variables import at_start
from tasksprint.executor.pickling.pickles import Owner
from tasksprint.mirror.copies.hashed_cycles import HASH_MIN, is_hashed
from tasksprint.mirror.copies.text_hashes import has_text
from tasksprint.pickling import bytecode, effects, layout

FIELDS_MAX = 5  # A stored hash is compared with that of every tuple of the first this many constant attributes.


def is_seed_shared(owner: Owner | None) -> bool:
    """Return whether texts have the script's hashes in the workers, which have the seed 0 unless they get another."""
    seed = os.environ.get("PYTHONHASHSEED", "0") if owner and (owner.is_local or not owner.is_guest) else "0"
    if sys.flags.ignore_environment or (seed == "0" and sys.flags.hash_randomization):  # See `python -E` and `-R`.
        return False
    return seed.isdigit() and seed == at_start().get("PYTHONHASHSEED")  # Setting it later does not affect the script.


def among(values: Iterable[Any], owner: Owner) -> list[Any]:
    if is_seed_shared(owner):
        return []
    return [each for each in values if is_hashed(type(each)) and _has_hash_of_text(each)]


def is_created(kind: type, sent: Container[str]) -> bool:
    """Return whether a class is called in its own module, or in one of these functions and classes of the script."""
    main, home = sys.modules["__main__"], sys.modules.get(kind.__module__)
    functions = [each for each in functions_of(main) if each.__qualname__.partition(".")[0] in sent]
    functions += functions_of(home) if home and home is not main else ()
    codes = (it for each in functions for it in bytecode.nested(each.__code__) if kind.__name__ in it.co_names)
    return any((it.action, it.path[-1]) == (effects.CALLS, kind.__name__) for each in codes for it in effects.of(each))


def _has_hash_of_text(value: Any) -> bool:
    fields, used = layout.fields_of(value), type(value).__hash__.__code__.co_names
    stored = {it for name, it in fields.items() if name in used and type(it) is int and abs(it) >= HASH_MIN}
    constants = (it for it in fields.values() if layout.is_atom(it) or type(it) is frozenset or _is_member(it))
    first = [*islice((it for it in constants if it not in stored), FIELDS_MAX if stored else 0)]
    tuples = (it for count in range(len(first)) for it in permutations(first, count + 1))
    return any(hash(each) in stored and has_text(each) for each in (*first, *tuples))


def _is_member(value: Any) -> bool:
    """Return whether a value is a member of an enum that is hashed by its name."""
    kind: Any = type(value)
    return kind.__hash__ is Enum.__hash__

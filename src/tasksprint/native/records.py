"""Records of a user's MapReduce: collected, sorted, merged.  The face of the compiled module `_records`.

A record is a MessagePack array `[key, value]`.  Keys and values are None, bool, int, float, str, bytes, the types of
`extensions`, and lists, tuples and dicts of these; tuples come back as lists, but as tuples where they are keys of a
dict.  A str may hold bytes that are no UTF-8 as `surrogateescape` reads them; they come back the same.

Keys that are equal in Python are one key, except that booleans are not numbers (see `sort_keys`).  They keep the order
in which they came, and the first one stands for all.  The order of keys: None, False, True, numbers by size, texts by
their UTF-8 bytes, byte strings, lists by their items, dicts by their sorted items, then each of the other types in its
own order.  A key's part is `(CRC-32 of the MessagePack of its sort form * parts) >> 32`.  Neither order nor part
depends on the machine.

    class Records(parts=1, partition=None, bounds=None, by_value=False, unique=False, equal_keys=True)
        Pairs, held as records.  `partition(key, parts)` chooses the part instead; `bounds`, ascending keys, make
        ranges of the parts (a bound begins the next one); `by_value`: values of one key are ordered like keys;
        `unique`: so they are, and of equal pairs one is left.  Without `equal_keys`, a key is its own sort form, so
        that 1 comes before 1.0: jobs that were submitted before version 0.3 are partitioned this way.
        add(pairs)               (key, value) pairs of an iterable; None stands for none
        add_lines(lines, column=1, separator=b"\t")   lines as records of two texts: this column is the key, and the
                                 rest is the value, or None where there is none.  A line without this column is left
                                 out.  Column 0: the line is the key.
        feed(function, items, start, limit, relief, whole=False)
                                 adds what `function` gives for each item from `start` on.  Calls `relief` when `size`
                                 reaches the limit: it makes room.  When something raises, `at` is the item; `whole`:
                                 then nothing of that item was added, and `relief` is called between items only.
        read(part, limit=1 MiB) -> bytes   the next records of the part, sorted; b"" at its end.  Parts are read in
                                 ascending order, each to its end; nothing may be added between two reads.
        clear()                  forget all
        len(), size              records, and about how many bytes of memory they take

    class Groups()               pairs gathered by key, for a `combine`: `add`, `feed` (its limit is a weight),
                                 `clear`, `len()` (keys), `values` (how many); iteration over (key, [values]) takes
                                 them out, in the order in which the keys came
        weight                   1 for each pair, for each item in a value, and for each `VALUE_BYTES` of a text or key;
                                 2 for each different key

    class Merger(pieces, by_value=False, unique=False)   merges sorted pieces; holds their buffers
        iteration                (key, values) for each key, ascending; `values` is an iterator, good until the next
                                 key is asked for
        joined(inputs, count)    or: iteration over (key, [values of input 0], ..., values of the last one) for the keys
                                 that all `count` inputs have.  `inputs`: of each piece, ascending.  Not with
                                 `by_value`.  Records of more than `LIST_BYTES` give `ManyValues` instead of a list
        read(limit=1 MiB) -> bytes    or: the next merged records; b"" at the end
        lines(limit=1 MiB, strict=False) -> bytes   or: the same as lines `key TAB value`; ValueError at a record that
                                 is not two texts (or a text and None), which is still to be read.  `strict`: also at
                                 one whose line would not read back (see `lines`)
        A piece that is not sorted records raises ValueError with the piece, the reason and the offset.

    pack(value) -> bytes         the canonical MessagePack of a value
    compare(a, b) -> int         -1, 0 or 1: the order of sort forms

One object serves one thread.  `records_plain` has the same in plain Python, and every test runs on both.
"""

from tasksprint.native import records_plain

try:
    from tasksprint.native import _records as _kernel
except ImportError:
    _kernel = records_plain  # type: ignore[misc]

COMPILED = _kernel is not records_plain
VALUE_BYTES = records_plain.VALUE_BYTES
Groups = _kernel.Groups
Merger = _kernel.Merger
Records = _kernel.Records
compare = _kernel.compare
pack = _kernel.pack

__all__ = ["COMPILED", "VALUE_BYTES", "Groups", "Merger", "Records", "compare", "pack"]

"""The rows of two inputs that have the same key, joined into one row with the key first.

`--set column=NAME` or `column=N` (from 1) names the key's column; the default is the first. A column that both inputs
have gets the suffix `_2` in the second. As in SQL, a key that is null matches nothing.

CSV cannot tell a missing key from an empty one. Empty keys match each other, with a warning, unless
`--set match_empty=false` treats them as null. `match_empty=true` turns the warning off.
"""

from tasksprint.apps.mapreduce.writing import json_form, parsed
from tasksprint.data.inputs.csv_layout import unique_names
from tasksprint.data.inputs.notices import warn
from tasksprint.sdk import TaskFailed

key_name, keys_as_text, empty_keys_match = 1, False, None


def setup(column=1, separator=None, as_text=False, match_empty=None):
    """Set the key column.

    `as_text` compares keys as text. This is needed when only one input is CSV, because CSV cells have no types.
    `separator` is ignored, and accepted only because the line-based join takes it.
    """
    if match_empty not in (None, True, False):
        raise ValueError(f"match_empty must be true or false, not {match_empty!r}")
    globals().update(key_name=column, keys_as_text=as_text, empty_keys_match=match_empty)


def map(item):
    row = parsed(item)
    if type(row) is not dict:
        raise TaskFailed(f"join needs objects with named columns, not {row!r:.100}")
    names = list(row)
    name = str(key_name)
    if name not in row and type(key_name) is int and 1 <= key_name <= len(names):
        name = names[key_name - 1]
    if name not in row:
        raise TaskFailed(f"a row has no column {key_name!r}, only {names!r:.300}: see --set column=NAME")
    if row[name] is not None and (row[name] != "" or empty_keys_match in (None, True)):
        yield text_of(row[name]) if keys_as_text else row[name], {name: row[name], **row}


def text_of(key):
    if type(key) is float and key.is_integer():
        key = int(key)
    return str(key) if isinstance(key, str | int | float | list | dict) else json_form(key)


def join_inputs(key, first, second):
    if key == "" and empty_keys_match is None:
        warn(
            "rows with an empty key are joined with each other: --set match_empty=false drops them, as SQL drops "
            "missing keys, and match_empty=true turns this warning off"
        )
    for right in second:
        del right[next(iter(right))]
        for left in first:
            yield dict(zip(unique_names([*left, *right]), [*left.values(), *right.values()], strict=True)), None

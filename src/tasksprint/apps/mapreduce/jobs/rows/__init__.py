"""The bundled jobs for input that has rows: CSV, JSON Lines, Parquet and MessagePack.

For such input, `shipped_jobs.for_input` chooses one of these jobs instead of the line-based job with the same name. An
item is a dict, or a `JsonLine`, which is written exactly as it was read.
"""

from tasksprint.data.inputs.blocks import JsonLine


def stored(item):
    """Encode an input row so that it can be the value of a key-value pair. `restored` decodes it."""
    return item.text if type(item) is JsonLine else [item]


def restored(value):
    """Decode a value that `stored` returned."""
    return JsonLine(value) if type(value) is str else value[0]


def order_of(item):
    """Return a key that orders JSON Lines by their text, and other rows by their first column, then their second."""
    if type(item) is JsonLine:
        return item.text
    return list(item.values()) if type(item) is dict else item

"""The shipped jobs for input that has rows: CSV, JSON Lines, Parquet and MessagePack.

`command` chooses one of these instead of the job with the same name for lines.  An item is a dict, or a `JsonLine`,
which is written exactly as it was read.
"""

from tasksprint.apps.inputs.blocks import JsonLine


def stored(item):
    """Return the item as the value of a record."""
    return item.text if type(item) is JsonLine else [item]


def restored(value):
    """Return the item that `stored` was given."""
    return JsonLine(value) if type(value) is str else value[0]


def order_of(item):
    """Return a key that orders JSON Lines by their text, and other rows by their first column, then their second."""
    if type(item) is JsonLine:
        return item.text
    return list(item.values()) if type(item) is dict else item

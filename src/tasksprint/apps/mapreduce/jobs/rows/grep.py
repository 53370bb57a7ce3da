"""Output the rows in which a regular expression matches the JSON text, a cell, or the cells joined by commas."""

import re

from tasksprint.data.inputs.blocks import JsonLine

matches = re.compile("").search


def setup(pattern, ignore_case=False):
    global matches
    matches = re.compile(str(pattern), re.IGNORECASE if ignore_case else 0).search


def texts_of(item):
    if type(item) is JsonLine:
        return [item.text]
    cells = ["" if cell is None else str(cell) for cell in (item.values() if type(item) is dict else [item])]
    return [",".join(cells), *cells]


def map(item):
    if any(matches(text) for text in texts_of(item)):
        yield item, None

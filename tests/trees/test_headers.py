"""The appends that may repeat a file's header, and the calls that can run again to find out."""

import logging
import os

import pytest
from tests.trees.two_sides import Worker, in_child, write

from tasksprint.trees import headers
from tasksprint.trees.packs import Pack


def append(text, encoding="utf-8"):
    with open("rows", "a", encoding=encoding) as file:
        file.write(text)


@pytest.mark.parametrize(
    ("before", "first", "second", "encoding", "expected"),
    [
        (None, "a,b\n1,2\n", "a,b\n3,4\n", "utf-8", ["table"]),
        ("", "a\tb\n1\t2\n", "a\tb\n3\t4\n", "utf-8", ["table"]),
        (None, "started\n", "started\nended, at last\n", "utf-8", ["other"]),
        (None, "1\n", "2\n", "utf-8-sig", ["other"]),
        (None, "1\n", "2\n", "utf-16", ["other"]),
        (None, "1\n", "2\n", "utf-8", []),
        (None, ".", ".", "utf-8", []),
        ("1\n", "1\n", "1\n", "utf-8", []),
    ],
)
@in_child
def test_an_append_that_begins_as_the_file_does_is_found(new_script, before, first, second, encoding, expected):
    write(".", {} if before is None else {"rows": before})
    worker, layers = Worker(script := new_script()), script.layers()
    worker.call(lambda: append(first, encoding))
    staged = script.delivery.stage(Pack(worker.run(lambda: append(second, encoding), layers)[1]))
    assert ["table" if headers.begins_table(it) else "other" for it in headers.repeating(staged.steps)] == expected


@in_child
def test_a_change_with_writes_from_outside_its_call_is_not_repeatable(new_script):
    def is_repeatable(call=int):
        return Pack(worker.run(lambda: (call(), append("1\n")))[1]).changes[0].is_repeatable

    worker, files = Worker(script := new_script()), []
    os.chdir(worker.copy.local(str(script.here)))
    append("from the initializer\n")
    assert (is_repeatable(), is_repeatable()) == (False, True)
    assert is_repeatable(lambda: files.append(logging.FileHandler("log")))
    assert not is_repeatable(lambda: files.append(open("buffered", "a")))
    assert (is_repeatable(lambda: files.pop().close()), is_repeatable()) == (False, True)

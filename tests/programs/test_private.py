"""A sandbox hides everything that TaskSprint keeps in its home directory."""

import re
from fnmatch import fnmatch
from pathlib import Path

import tasksprint
from tasksprint.programs.private import HOME_ENTRIES


def test_every_entry_that_the_source_creates_is_listed():
    source = "".join(path.read_text() for path in Path(tasksprint.__file__).parent.rglob("*.py"))
    created = set(re.findall(r'\bhome\(\) / "([^"]+)"', source))
    assert {"secrets", "running"} <= created
    assert [name for name in created if not any(fnmatch(name, pattern) for pattern in HOME_ENTRIES)] == []

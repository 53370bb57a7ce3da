"""A program that a call leaves running may be in the middle of a search of PATH when the call ends."""

from tasksprint.observer import events
from tasksprint.trees.misses import Misses
from tasksprint.trees.scope import Scope


def test_a_program_is_missing_only_once_the_search_is_over(monkeypatch):
    monkeypatch.setenv("PATH", "/usr/local/bin:/usr/bin")
    misses = Misses(Scope("/project", ["/project"]), str, lambda path: 0)

    def search(path):
        misses.add(path, events.Event(events.SEARCHED, path.encode(), None, True), is_in_copy=False)
        return misses.programs()

    assert search("/usr/local/bin/mafft") == ["mafft"]
    misses.may_be_searching = lambda: True
    assert misses.programs() == []
    assert search("/usr/bin/mafft") == ["mafft"]

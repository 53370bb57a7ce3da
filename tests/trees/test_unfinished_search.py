"""A program that a call leaves running may be in the middle of a search of PATH when the call ends."""

from types import SimpleNamespace

from tasksprint.observer import events
from tasksprint.trees.misses import Misses
from tasksprint.trees.scope import Scope
from tasksprint.worker.last_change import LastChange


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


def test_a_program_may_find_what_it_seeks_and_end_while_the_worker_looks_for_it(monkeypatch):
    monkeypatch.setenv("PATH", "/usr/local/bin:/bin")
    misses, unread = Misses(Scope("/project", ["/project"]), str, lambda path: 0), ["/usr/local/bin/sh"]

    def follow():
        while unread:
            path = unread.pop()
            stamp = events.stamp_of(b"/bin/sh") if path == "/bin/sh" else None
            misses.add(path, events.Event(events.SEARCHED, path.encode(), stamp, True), is_in_copy=False)

    LastChange(SimpleNamespace(sentry=SimpleNamespace(misses=misses, follow=follow)), "")
    monkeypatch.setattr(LastChange, "_programs", lambda _: unread.append("/bin/sh"))
    follow()
    assert misses.programs() == []

"""Ways to corrupt a correct history, each with the anomaly that the checkers must then report."""

import copy

from tests.soak.checkers import check

DOCUMENTED = "CallFailed: append: client_died: 3 clients died while they had this task"


class Copy:
    """A copy of a history, with methods to corrupt it."""

    def __init__(self, operations, attempts):
        self.operations, self.attempts = copy.deepcopy((operations, attempts))

    def first(self, kind):
        return next(each for each in self.operations if each["kind"] == kind and "value" in each)

    def value(self, kind):
        return self.first(kind)["value"]

    def swap(self, kind):
        values = self.value(kind)
        values[0], values[1] = values[1], values[0]

    def fail(self, kind, error):
        operation = self.first(kind)
        operation["error"] = error
        del operation["value"]

    def drop(self, kind):
        self.operations = [each for each in self.operations if each["kind"] != kind]


CORRUPTIONS = {
    "a result is missing": ("wrong result", lambda it: it.value("submit").pop()),
    "a map is out of order": ("wrong result", lambda it: it.swap("map")),
    "a range is out of order": ("wrong result", lambda it: it.swap("range")),
    "a chain has another digest": ("wrong result", lambda it: it.first("chain").update(value="0")),
    "a stored value has changed": ("wrong result", lambda it: it.first("stored").update(value="0")),
    "a job lacks its file": ("wrong result", lambda it: it.value("job")[1].clear()),
    "a job's result changes later": ("wrong result", lambda it: it.value("job again")[0]["seen"].append(0)),
    "a command writes another file": ("wrong result", lambda it: it.value("command")[1].update(other="0")),
    "a command has no reference": ("wrong result", lambda it: it.drop("undisturbed")),
    "a call fails": ("error", lambda it: it.fail("map", "CallFailed: gone")),
    "a call fails after two deaths": ("error", lambda it: it.fail("map", DOCUMENTED.replace("3", "2"))),
    "a job never ends": ("unfinished", lambda it: it.first("job").pop("ended")),
    "a workload never runs": ("untested", lambda it: it.drop("chain")),
    "an actor cannot be read": ("actor unread", lambda it: it.drop("small read")),
    "an append is lost": ("actor loss", lambda it: it.value("small read").remove(it.first("small")["argument"])),
    "an append is repeated": ("actor duplicate", lambda it: it.value("large read").append(it.value("large read")[-1])),
    "appends are reordered": ("actor order", lambda it: it.swap("small read")),
    "a number is invented": ("actor phantom", lambda it: it.value("large read").append(10**9)),
    "a failed append takes effect": ("actor phantom", lambda it: it.fail("large", DOCUMENTED)),
    "an answer describes another list": ("actor answer", lambda it: it.first("small").update(value=[1, "0"])),
    "side effects overlap": ("overlap", lambda it: it.attempts[0].update(last=it.attempts[1]["first"] + 0.001)),
    "a call returns without running": ("no effect", lambda it: it.first("effect").update(value="0")),
    "the jobs cannot be listed": ("jobs unlisted", lambda it: it.drop("job list")),
    "a job exists twice": ("job count", lambda it: it.value("job list").append(["job0", "done"])),
    "the jobs have vanished": ("job count", lambda it: it.value("job list").clear()),
    "a job stays finishing": ("job state", lambda it: it.first("job list").update(value=[["command0", "finishing"]])),
}


def is_noticed(corruption, operations, attempts):
    """Return whether the checkers report the right anomaly once the history has the named corruption."""
    anomaly, corrupt = CORRUPTIONS[corruption]
    corrupted = Copy(operations, attempts)
    corrupt(corrupted)
    return any(each.startswith(f"{anomaly}:") for each in check(corrupted.operations, corrupted.attempts))

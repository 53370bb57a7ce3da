"""A cached call depends on the variables that it has asked for, with the values of the script that has sent it."""

import pytest
from tests.view.jobs.caller import NAMED, Caller
from tests.view.stage import ViewHarness, task

from tasksprint.view import RULES
from tasksprint.view.operations import Calls, CancelJob, pack

RATE, OTHER, UNSET = b"rate", b"else", b"none"


class Scripts:
    """The scripts of one named job."""

    def __init__(self, rules=RULES.newest):
        self.stage = ViewHarness(rules=rules)
        self.client, self.job, self.count = self.stage.join("a", slots=8), Caller(self.stage, called=NAMED).job, 0

    def send(self, key, *inputs, variables=None):
        self.count += 1
        call = task(self.count, *inputs, keys=["out"], cache=key, variables=variables or {})
        self.stage.apply(Calls(self.job.number, self.job.calls.caller.session, self.count, 0, pack([call])))
        return self.count

    def runs(self, key, *inputs, asks=b"", variables=None, **report):
        if is_run := (number := self.send(key, *inputs, variables=variables)) in self.client.numbers():
            self.client.done(number, variables=asks, **report)
        return is_run


def test_only_the_variables_that_a_call_has_asked_for_count():
    scripts = Scripts()
    values = [{RATE: b"1"}, {RATE: b"1", OTHER: b"1"}, {RATE: b"2"}, {RATE: b"2"}, {RATE: b"2", UNSET: b"1"}]
    runs = [scripts.runs("f", asks=RATE + UNSET, variables=each) for each in [*values, {OTHER: b"1"}]]
    assert runs == [True, False, True, False, True, True]
    assert len({each.seed for each in scripts.job.tasks.values()}) == 1


def test_a_call_that_outlives_its_script_is_stored_with_that_scripts_values():
    scripts = Scripts()
    early = scripts.send("f", variables={RATE: b"1"})
    assert scripts.runs("g", variables={RATE: b"2"})
    scripts.client.done(early, variables=RATE)
    assert not scripts.runs("f", variables={RATE: b"1"})
    assert scripts.runs("f", variables={RATE: b"2"})


@pytest.mark.parametrize("is_kept", [True, False], ids=["with its entry", "without its entry"])
def test_a_call_depends_on_what_its_inputs_have_asked_for(is_kept):
    scripts, runs = Scripts(), []
    for variables in {RATE: b"1"}, {RATE: b"1"}, {RATE: b"2"}:
        scripts.runs("first", asks=RATE, variables=variables, cacheable=is_kept)
        runs.append(scripts.runs("second", scripts.count))
    assert runs == [True, False, True]


@pytest.mark.parametrize("rules", [11, RULES.newest])
def test_the_entry_of_a_script_that_describes_no_variables_serves_all(rules):
    scripts = Scripts(rules)
    assert scripts.runs("f", asks=RATE, variables={RATE: b"1"} if rules == 11 else None)
    assert not scripts.runs("f", variables={RATE: b"2"})


def test_the_description_is_in_snapshots_and_ends_with_the_job():
    scripts = Scripts()
    scripts.runs("f", asks=RATE, variables={RATE: b"its digest"})
    assert b"its digest" in b"".join(chunk.data for chunk in scripts.stage.machine.snapshot())
    scripts.stage.apply(CancelJob("job"))
    assert b"its digest" not in b"".join(chunk.data for chunk in scripts.stage.machine.snapshot())

"""Queries keep the string form that every release sends."""

import pytest

from tasksprint.wire import queries

WIRE_FORMS = {
    "cluster": queries.ClusterStatus(),
    "self": queries.CoordinatorStatus(),
    "recent:": queries.RecentActivity(),
    "recent:ab": queries.RecentActivity("ab"),
    "members": queries.ListMembers(),
    "jobs": queries.ListJobs(),
    "losses": queries.ListLosses(),
    "failures:ab": queries.ListFailedCalls("ab"),
    "tokens": queries.ListTokens(),
    "explain:abc:0": queries.Explain("abc"),
    "demand": queries.MeasureDemand(),
    "ended:7": queries.ListEndedJobs(7),
    "drain:c1": queries.DrainProgress("c1"),
    "job:ab": queries.JobStatus("ab"),
    "why:ab": queries.WhyJob("ab"),
    "why:ab:3": queries.WhyTask("ab", 3),
    "held:ab:3": queries.ResultHolders("ab", 3),
    "step:ab:7": queries.FailedStep("ab", 7),
    "unsafe:ab:3": queries.UnsafeUploads("ab", 3),
    "assigned:ab": queries.AssignedTasks("ab"),
    "clients:ab": queries.JobClients("ab"),
    "actors:ab:7": queries.ListActors("ab", 7),
}


@pytest.mark.parametrize(("text", "query"), WIRE_FORMS.items(), ids=WIRE_FORMS)
def test_a_query_has_the_wire_form_of_earlier_releases(text, query):
    assert queries.encode(query) == text
    assert queries.decode(text) == query


def test_every_kind_of_query_is_listed_above():
    kinds = {*queries.Query.__subclasses__(), *queries.JobQuery.__subclasses__()} - {queries.JobQuery}
    assert kinds == set(map(type, WIRE_FORMS.values()))


@pytest.mark.parametrize(
    "text", ["", "weather", "job", "job:", "why:ab:x", "why:ab:-1", "held:ab", "ended:x", "ended:" + "9" * 5000]
)
def test_a_malformed_query_is_not_decoded(text):
    assert queries.decode(text) is None

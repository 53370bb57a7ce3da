"""Tests of how jobs are looked up and listed."""

import asyncio
from typing import Any

import click
import pytest
from tests.wire.passes import make_pass

from tasksprint import JobNotFound
from tasksprint.api.jobs.lookup import match_job, user_of
from tasksprint.api.status import printable_query
from tasksprint.basics import units
from tasksprint.cli.commands import Failure
from tasksprint.cli.jobs import status_tables
from tasksprint.cli.jobs.jobs import parse_age, parse_quota
from tasksprint.cli.jobs.tables import outputs_text
from tasksprint.transport import Identity
from tasksprint.wire import queries
from tasksprint.wire.credentials import SUBMITTER


def job(id: str, name: str, owner: str = "anna", state: str = "done") -> dict[str, Any]:
    counts = dict.fromkeys(["started", "done", "failed"], 0)
    return {"job": id.ljust(32, "0"), "name": name, "owner": owner, "state": state, "error": "", **counts}


JOBS = [job("abcd1", "sim"), job("abcd2", "fit"), job("beef", "sim", "ben", "running"), job("fade", "beef")]


def test_a_job_is_found_by_its_name_or_by_a_prefix_of_its_id() -> None:
    assert match_job("fit", JOBS) == JOBS[1]["job"]
    assert match_job("abcd1", JOBS) == JOBS[0]["job"]
    assert match_job("beef", JOBS) == JOBS[3]["job"], "a name takes precedence over an id"


def test_the_matching_jobs_are_listed_with_the_outcome_of_their_scripts() -> None:
    calls = {"stages": {"work": [3, 2, 1]}, "has_more": False}
    with pytest.raises(JobNotFound, match="ended with failures, owned by anna"):
        match_job("fit", [job("a", "fit") | {"calls": calls}, job("b", "fit") | {"calls": calls}])


@pytest.mark.parametrize(("word", "message"), [("sim", "running, owned by ben"), ("abcd", "done, owned by anna")])
def test_an_ambiguous_name_lists_the_matching_jobs(word: str, message: str) -> None:
    with pytest.raises(JobNotFound, match="2 jobs match") as failure:
        match_job(word, JOBS)
    assert message in str(failure.value)
    assert str(failure.value).count("\n") == 2


def test_control_characters_in_job_names_and_errors_are_replaced() -> None:
    """The job may belong to another user, so its text must not be able to control the terminal."""

    class Answers:
        async def query(self, query: queries.Query) -> Any:
            return [{"name": "a\x1b]0;owned\x07", "error": "two\nlines\x9b2J"}]

    assert asyncio.run(printable_query(Answers(), queries.ListJobs())) == [
        {"name": "a?]0;owned?", "error": "two\nlines?2J"}
    ]


def test_an_unknown_job_name_points_to_the_jobs_command() -> None:
    with pytest.raises(JobNotFound, match="`tasksprint jobs` lists them"):
        match_job("nobody", JOBS)


def test_a_zero_quota_or_age_is_rejected() -> None:
    assert (parse_quota("all"), parse_quota("2K"), parse_quota(None)) == (0, 2048, None)
    assert (parse_age("all"), parse_age("0.5"), parse_age(None)) == (0, 43_200_000, None)
    with pytest.raises(Failure, match="would delete the outputs of every job"):
        parse_quota("0")
    with pytest.raises(Failure, match="above 0"):
        parse_age("0")
    with pytest.raises(click.UsageError, match="neither a number of days nor"):
        parse_age("soon")


def test_the_job_owner_is_the_user_in_the_token() -> None:
    assert user_of(Identity(make_pass(SUBMITTER), "c", "command", "root")) == "anna"
    assert user_of(Identity(b"s" * 32, "c", "command", "root")) == "root", (
        "with the cluster's secret, the owner is the login name"
    )


def test_the_outputs_column_shows_whether_outputs_are_retained() -> None:
    row: dict[str, Any] = {"files": 2, "bytes": 3 << 30, "keepers": ["a"], "refusals": {}, "state": "done"}
    assert outputs_text(row) == "2 files, 3 GiB"
    assert outputs_text({**row, "keepers": []}) == "2 files, gone"
    assert outputs_text({**row, "keepers": [], "refusals": {"a": "no space"}}) == "2 files, not retained: no space"
    assert units.duration(3_725) == "1:02:05"


def test_a_nearly_full_disk_gets_a_warning() -> None:
    load = {"name": "node7", "disk": 100 << 30, "disk_used": 95 << 30}
    (message,) = status_tables.full_disks([{"client": "a", "load": load}, {"client": "b", "load": None}])
    assert "on node7: its disk is 95% full, 5 GiB are free" in message

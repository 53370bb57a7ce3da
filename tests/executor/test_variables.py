"""Which of a script's variables its calls get on a cluster, and what a cached result depends on."""

import os
import sys

import pytest

from tasksprint.executor.caller_code import variable_digests, variables
from tasksprint.executor.caller_code.variable_kinds import is_credential
from tasksprint.worker.asked_variables import EVERY, checksum_of


def fate(name, value="x", *, is_assigned=False, is_guest=False):
    first = {} if is_assigned else {name: value}
    assigned, of_shell, withheld = variables.divided(first, {name: value}, (), is_guest=is_guest)
    assert len(assigned) + len(of_shell) + len(withheld) <= 1
    return "assigned" if assigned else "of shell" if of_shell else "withheld" if withheld else "machine's"


@pytest.mark.parametrize(
    ("names", "of_shell", "assigned", "of_guests_shell", "assigned_by_guest"),
    [
        ("DRY_RUN LOG_LEVEL DATA_PATH ENV BASH_FUNC_f%%", "of shell", "assigned", "withheld", "assigned"),
        ("HOST TEMP PYTHONHASHSEED SLURM_ARRAY_TASK_ID", "of shell", "assigned", "withheld", "withheld"),
        ("USER USERNAME HOSTNAME SLURM_JOB_ID PBS_JOBID", "of shell", "assigned", "machine's", "withheld"),
        ("API_KEY CLASSPATH R_LIBS_USER", "withheld", "assigned", "withheld", "assigned"),
        ("LANGUAGE LC_ALL DISPLAY https_proxy SSL_CERT_FILE", "machine's", "assigned", "machine's", "withheld"),
        ("SSH_AUTH_SOCK XDG_RUNTIME_DIR OMP_PROC_BIND MPLBACKEND", "machine's", "assigned", "machine's", "withheld"),
        ("PATH LD_PRELOAD PYTHONPATH JAVA_HOME CONDA_PREFIX TASKSPRINT_HOME", *["machine's"] * 4),
        ("HOME TMPDIR CUDA_VISIBLE_DEVICES OMP_NUM_THREADS SLURM_CPUS_ON_NODE", *["machine's"] * 4),
    ],
)
def test_the_rule(names, of_shell, assigned, of_guests_shell, assigned_by_guest, monkeypatch):
    monkeypatch.delitem(sys.modules, "ipykernel", raising=False)
    for name in names.split():
        found = [fate(name, is_assigned=it, is_guest=is_guest) for is_guest in (False, True) for it in (False, True)]
        assert found == [of_shell, assigned, of_guests_shell, assigned_by_guest], name


def test_a_value_can_show_that_a_variable_describes_the_machine(monkeypatch):
    monkeypatch.setenv("CONDA_PREFIX", "/opt/conda/envs/geo")
    assert fate("HOST", os.uname().nodename) == fate("TEMP", "/tmp/ann") == "machine's"
    assert fate("PROJ_DATA", "/opt/conda/envs/geo/share/proj") == "withheld"
    assert fate("SSL_CERT_FILE", "/opt/conda/envs/geo/ssl/cacert.pem", is_assigned=True) == "machine's"
    assert (fate("LD_WINDOW", "50"), fate("LD_THRESHOLD", "0.8", is_assigned=True)) == ("of shell", "assigned")
    assert fate("DATA", "/opt/conda/envs/geo/data") == "of shell"
    monkeypatch.setattr(sys, "prefix", "/usr")
    assert fate("WORDS", "/usr/share/dict/words") == "of shell"


def test_what_a_notebooks_kernel_has_set_for_its_display_stays_behind(monkeypatch):
    monkeypatch.setitem(sys.modules, "ipykernel", os)
    assert fate("MPLBACKEND", "module://matplotlib_inline.backend_inline", is_assigned=True) == "machine's"


def test_deleted_variables_travel_and_given_ones_are_left_out():
    found = variables.divided({"A": "1", "http_proxy": "p", "KEY": "k"}, {"KEY": "k"}, ["KEY"], is_guest=False)
    assert found == ({"A": None, "http_proxy": None}, {}, [])


CREDENTIALS = """
    AWS_SECRET_ACCESS_KEY=x AWS_SESSION_TOKEN=x AWS_PROFILE=x OPENAI_API_KEY=x HF_TOKEN=x PGPASSWORD=x MYSQL_PWD=x
    DB_PASS=x GITHUB_PAT=x SSHPASS=x github_token=x MAPS_APIKEY=x SLURM_JWT=x BW_SESSION=x SLACK_WEBHOOK_URL=x
    GOOGLE_APPLICATION_CREDENTIALS=x npm_config__authToken=x TOKEN2=x DATABASE_URL=postgres://ann:pw@db/sales
    CACHE=redis://:pw@cache DB=mysql://ann:p/w@d@db REMOTE=https://ghp_1@example.org/a.git
    DB_PASSWORD=1234 PRIMARY_KEY=x CACHE_KEY_SECRET=x
    ODBC=Server=db;Uid=ann;Pwd=pw BLOB=https://example.org/a?sv=1&sig=abc JDBC=jdbc:postgresql://db/a?password=pw
"""
SETTINGS = """
    TOKENIZERS_PARALLELISM=false MAX_TOKENS=5 AUTHOR=ann PASSES=3 KEYSPACE=a MONKEY=a DATA_PATH=a PATTERN=a BYPASS=1
    DATABASE_URL=postgres://ann@db:5432/sales SERVER=http://db:8080/@ann IMAGE=python:3@sha256:12 MAIL_TO=a@example.org
    SORT_KEY=size S3_KEY_PREFIX=a/ TOKEN_LIMIT=4096 PAD_TOKEN=<pad> FIRST_PASS=1 USE_AUTH=false
"""


@pytest.mark.parametrize(("text", "expected"), [(CREDENTIALS, True), (SETTINGS, False)], ids=["yes", "no"])
def test_what_looks_like_a_credential(text, expected):
    assert [each for each in text.split() if is_credential(*each.split("=", 1)) != expected] == []


def answers(request, *, is_users, **values):
    return variable_digests.describe(values, (), is_kept=False).get(checksum_of(request, is_users=is_users))


@pytest.mark.parametrize(
    ("asked", "is_users", "counted", "ignored"),
    [
        (b"RATE", True, "RATE", "OTHER"), (b"RATE", False, "RATE", "OTHER"), (b"USER", True, "USER", "RATE"),
        (EVERY, False, "RATE", "USER"), (EVERY, False, "SLURM_ARRAY_TASK_ID", "WINDOWID"),
        (b"DASK_" + EVERY, False, "DASK_A", "RATE"),
    ],
)  # fmt: skip
def test_a_request_depends_only_on_what_answers_it(asked, is_users, counted, ignored):
    one = answers(asked, is_users=is_users, **{counted: "1"})
    assert one == answers(asked, is_users=is_users, **{counted: "1", ignored: "1"})
    others = [answers(asked, is_users=is_users, **values) for values in ({}, {counted: "2"}, {counted: None})]
    assert len({one, *others}) == 4


def test_a_credential_gets_a_slow_digest_if_the_cluster_keeps_it():
    def described(is_kept, **values):
        return variable_digests.describe(values, (), is_kept=is_kept)

    assert described(True, RATE="1") == described(False, RATE="1")
    assert described(False, TOKEN="a") != described(True, TOKEN="a") != described(True, TOKEN="b")

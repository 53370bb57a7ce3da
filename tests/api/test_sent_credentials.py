"""A job's directory, and one that its arguments or commands name, is sent without its credentials."""

import os
from pathlib import Path

import pytest
from tests.trees.two_sides import write

from tasksprint.api.errors import InvalidJob, JobFailed
from tasksprint.api.jobs import definition, file_arguments
from tasksprint.api.jobs.command_files import files_named_by
from tasksprint.api.jobs.earlier_arguments import earlier_jobs
from tasksprint.api.jobs.mapreduce import mapreduce_job
from tasksprint.api.jobs.results import naming_left_out
from tasksprint.storage.programs import read_packed

SECRET = [".env", "in/.env.production", "in/.ssh/id_rsa", "in/tool/.git/config"]
OTHERS = ["in/.zarray", "in/data"]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(".", dict.fromkeys([*SECRET, *OTHERS], "x"))


def names_in(job):
    return [file.name for file in read_packed(job.program) if file.name != "tasksprint.toml"]


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ('node = "./node"', []),
        ('node = "./node"\nfiles = ["in"]', []),
        ('node = "./node"\nfiles = [".", ".env"]', [".env"]),
        ('node = "node --env-file=.env node.js"', [".env"]),
        ("""node = ["sh", "-c", ". ./.env; ssh -i in/.ssh/id_rsa host"]""", [".env", "in/.ssh/id_rsa"]),
    ],
)
def test_a_project_has_only_the_credentials_that_it_names(settings, named):
    Path("tasksprint.toml").write_text(f'scheduler = "./scheduler"\n{settings}')
    assert names_in(definition.from_path(".", {}, 0)) == sorted([*named, *OTHERS])


def test_the_directory_of_two_commands_too():
    assert names_in(definition.from_commands("./a", "./b", Path(), {}, 0)) == OTHERS
    assert names_in(definition.from_commands("./a", "./b .env", Path(), {}, 0)) == [".env", *OTHERS]


def test_a_directory_among_the_arguments():
    def listed(path):
        return [name for _, files in file_arguments.list_files({"path": path}) for name, _, _ in files]

    assert (listed("./in"), listed("./in/.ssh"), listed("./.env")) == ([".zarray", "data"], ["id_rsa"], [".env"])


def test_a_directory_in_a_command():
    assert sorted(files_named_by("tar c in")) == OTHERS
    assert sorted(files_named_by("tar c in/tool/.git .env")) == [".env", "in/tool/.git/config"]


@pytest.mark.parametrize(
    ("error", "named"),
    [("No such file: '/job/in/.ssh/id_rsa'", "'in/.ssh'"), ("os.environ: KeyError", "'in/.env.production', 'in/.ssh'")],
)
def test_a_failure_names_what_was_left_out(error, named):
    Path("tasksprint.toml").write_text('scheduler = "./scheduler"\nnode = "./node .env"')
    job = definition.from_path(".", {}, 0)
    with pytest.raises(JobFailed, match=f"did not get {named}, because"), naming_left_out(job.left_out):
        raise JobFailed(error)


def project_with(files):
    Path("tasksprint.toml").write_text(f'scheduler = "./a"\nnode = "./b"\nfiles = {files}')
    return definition.from_path(".", {}, 0)


def python_file(text, build):
    Path("job.py").write_text(f"{text}\ndef map(line): yield line, 1")
    return build


JOBS = {
    "project": lambda names: project_with([".", *names]),
    "project and option": lambda names: project_with(["."]) and definition.from_path(".", {}, 0, names),
    "commands": lambda names: definition.from_commands("./a", "./b", [".", *names], {}, 0),
    "file": lambda names: python_file("NAME = '.env'", definition.from_path)("job.py", {}, 0, names),
    "mapreduce": lambda names: python_file("# dotenv", mapreduce_job)("job.py", ["in/data"], files=names),
    "mapper": lambda names: mapreduce_job("", ["in/data"], mapper="cat", files=[".", *names]),
}


@pytest.mark.parametrize("job", JOBS.values(), ids=list(JOBS))
def test_a_file_of_variables_leaves_this_machine_or_stays_behind_only_if_the_user_says_so(job):
    os.remove("in/.env.production")
    with pytest.raises(InvalidJob, match=r"^\.env would stay behind.* --files '!\.env'"):
        job([]).placed(is_local=False)
    assert ".env" in names_in(local := job([]).placed(is_local=True)) and "in/.ssh/id_rsa" not in names_in(local)
    assert ".env" in names_in(job([".env"]).placed(is_local=False))
    for is_local in (False, True):
        assert ".env" not in names_in(job(["!.env"]).placed(is_local=is_local))
    assert job([]).spec in [each.spec for each in earlier_jobs(local)]


def test_each_file_of_variables_below_what_is_sent_needs_a_decision():
    with pytest.raises(InvalidJob, match=r"^in/\.env\.production would stay"):
        project_with([".", ".env"]).placed(is_local=False)
    assert names_in(project_with(["in/data"]).placed(is_local=False)) == ["in/data"]


def test_a_virtual_environment_and_a_file_that_loads_no_variables_need_none():
    job = python_file("import os; os.environ", definition.from_path)("job.py", {}, 0)
    assert names_in(job.placed(is_local=False)) == ["job.py"]
    os.remove(".env")
    write(".", {".env/pyvenv.cfg": "x"})
    assert names_in(project_with(["!in/.env.production"]).placed(is_local=False)) == [*OTHERS, "job.py"]

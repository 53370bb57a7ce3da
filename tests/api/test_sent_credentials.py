"""A job's directory, and one that its arguments or commands name, is sent without its credentials."""

from pathlib import Path

import pytest
from tests.trees.two_sides import write

from tasksprint.api.errors import JobFailed
from tasksprint.api.jobs import definition, file_arguments
from tasksprint.api.jobs.command_files import files_named_by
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

"""The script reads `requirements=` into a plan that needs nothing else from its machine."""

import json
import sys
import zipfile
from io import BytesIO
from pathlib import Path

import pytest
from tests.toy_packages import install, publish

from tasksprint.executor.caller_code import archives
from tasksprint.executor.caller_code.requirements import Requirements
from tasksprint.worker.packages import plan as plans

LOCK = """
lock-version = "1.0"
[[packages]]
name = "a"
version = "1"
index = "https://index.invalid/simple"
marker = "os_name == 'posix'"
wheels = [{ url = "https://index.invalid/a-1-py3-none-any.whl", hashes = { sha256 = "12" } }]
[[packages]]
name = "mine"
directory = { path = ".", editable = true }
"""


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def plan_of(argument):
    return Requirements(argument).plan(archives.embed)


@pytest.mark.parametrize("argument", ["deps/all.txt", Path("deps/all.txt"), ["deps/all.txt"], ["-r deps/all.txt"]])
def test_a_file_is_read_with_the_files_that_it_names(argument):
    wheel = publish(Path("deps/wheels"), "own", "1")
    Path("deps/all.txt").write_text(
        "# A comment \\\n-i https://index.invalid\na==1 \\\n --hash=sha256:12  # Why\n\n-r more.txt\n-e .\n"
        f"--constraint=limits.txt\nwheels/{wheel.name}[fast]\n"
    )
    Path("deps/more.txt").write_text("b\r\n-r all.txt\r\n", encoding="utf-16")
    Path("deps/limits.txt").write_text("c<2")
    plan = plan_of(argument)
    assert plan.lines == ["-i https://index.invalid", "a==1  --hash=sha256:12", "b"] and plan.constraints == ["c<2"]
    assert [(it.name, it.parts, it.rest) for it in plan.files] == [(wheel.name, (wheel.read_bytes(),), "[fast]")]
    assert plans.among([plan.as_setting()], ()) == plan


def test_a_header_and_a_lock_file_are_read():
    Path("run.py").write_text('# /// script\n# dependencies = [\n#   "a>1",\n# ]\n# ///\nimport a\n')
    assert plan_of("run.py").lines == ["a>1"]
    Path("pylock.toml").write_text(LOCK)
    index, package = plan_of("pylock.toml").lines
    assert index == "--extra-index-url https://index.invalid/simple"
    assert package == "a==1 ; os_name == 'posix' --hash=sha256:12"


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("run.py", "import a", "has no header"),
        ("run.py", "# /// script\n# dependencies = 'a'\n# ///\n", "malformed"),
        ("run.py", "# /// script\n# [tool.uv.sources]\n# a = { path = '.' }\n# ///\n", "uv export --script"),
        ("pylock.toml", "[", "malformed"),
        ("poetry.lock", "", "export poetry.lock"),
        ("pyproject.toml", "", "export pyproject.toml"),
    ],
)
def test_an_unusable_file_is_refused_at_once(name, text, message):
    Path(name).write_text(text)
    with pytest.raises(ValueError, match=message):
        Requirements(name)


@pytest.mark.parametrize("argument", ["requirements.txt", ["requirements.txt"], "uv.lock", ["-r missing"]])
def test_a_missing_file_is_not_taken_for_a_package(argument):
    with pytest.raises(FileNotFoundError):
        Requirements(argument)


def test_a_list_is_part_of_a_cache_key_as_it_is():
    entries = ["discord.py", "environment", "b>1 ; os_name == 'posix'", str(publish(Path(), "own", "1"))]
    requirements = Requirements(entries)
    assert requirements.identity == entries
    assert plan_of(entries).lines == entries[:3]
    assert Requirements("environment").identity == Requirements([]).identity == []


def test_a_cache_key_covers_the_content_of_a_file_but_no_password(monkeypatch):
    monkeypatch.setenv("TOKEN", "hunter2")
    Path("all.txt").write_text("-i https://index.invalid/${TOKEN}/simple\na @ https://ann:p@ss@index.invalid/a.zip\n")
    assert plan_of("all.txt").lines[0] == "-i https://index.invalid/hunter2/simple"
    expected = ["-i https://index.invalid/****/simple", "a @ https://****@index.invalid/a.zip"]
    assert Requirements("all.txt").identity == expected


def test_the_environment_has_every_package_but_tasksprint_and_editable_projects(tmp_path, monkeypatch):
    origins = {
        "indexed": {}, "tasksprint": {}, "edited": {"url": "file:///a", "dir_info": {"editable": True}},
        "built": {"url": "file:///gone", "dir_info": {}}, "conda": {"url": "file:///feedstock", "dir_info": {}},
        "model": {"url": "https://index.invalid/model.zip", "archive_info": {}},
    }  # fmt: skip
    for name, origin in origins.items():
        info = install(tmp_path / "site-packages", name, "1.0")
        (info / "direct_url.json").write_text(json.dumps(origin))
        (info / "INSTALLER").write_text("conda\n" if name == "conda" else "pip\n")
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [str(tmp_path / "site-packages")])
        plan = plan_of("environment")
    assert plan.versions.keys() == plan.contents.keys() == {"built", "conda", "indexed", "model"} and not plan.installs
    assert plan.origins == {"built": "", "model": "https://index.invalid/model.zip"}
    (copy,) = plan.copies.values()
    assert copy.name == "built-1.0-py3-none-any.whl"
    assert zipfile.ZipFile(BytesIO(copy.parts[0])).read("built/__init__.py") == b"VERSION = '1.0'\n"


REPOSITORY = {"url": "ssh://git@git.invalid/a", "vcs_info": {"vcs": "git", "commit_id": "12"}}


@pytest.mark.parametrize(
    ("origin", "frozen", "other"),
    [
        ({}, "My.Lib==1.0", "my-lib==1.1"),
        ({}, "my-lib===1.0", "my-lib==1.0 --hash=sha256:12"),
        ({"url": "file:///a", "dir_info": {}}, "my_lib @ file:///a", "my_lib @ file:///b"),
        ({"url": "file:///a.zip", "archive_info": {}}, "my_lib @ file:///a.zip#sha256=12", "my_lib[all]==1.0"),
        (REPOSITORY, "my_lib @ git+ssh://git@git.invalid/a@12", "my_lib @ git+ssh://git@git.invalid/a@main"),
        (
            REPOSITORY | {"subdirectory": "b"},
            "my_lib @ git+ssh://git@git.invalid/a@12#subdirectory=b",
            "my_lib @ git+ssh://git@git.invalid/a@12#subdirectory=c",
        ),
        (
            {"url": "file:///a", "dir_info": {"editable": True}},
            "-e git+ssh://git@git.invalid/a@12#egg=my_lib",
            "-e git+ssh://git@git.invalid/a@12#egg=other",
        ),
    ],
)
def test_a_line_of_pip_freeze_is_known_to_repeat_the_scripts_package(tmp_path, monkeypatch, origin, frozen, other):
    (install(tmp_path / "site-packages", "my_lib", "1.0") / "direct_url.json").write_text(json.dumps(origin))
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    assert plan_of(["first", frozen]).repeated == {"my-lib": 1} and not plan_of([other]).repeated


@pytest.mark.parametrize(
    "line",
    [
        "tasksprint", "TaskSprint[ssh]>=0.6", "tasksprint==0.7 --hash=sha256:12", "tasksprint @ file:///srv/src",
        "../tasksprint", "dist/tasksprint-0.7-py3-none-any.whl", "-e git+https://git.invalid/a@12#egg=tasksprint",
        "git+https://git.invalid/ann/tasksprint.git@main",
    ],
)  # fmt: skip
def test_tasksprint_itself_is_skipped(line):
    others = ["tasksprint-tools", "a @ git+https://git.invalid/tasksprint"]
    assert plan_of([line, *others]).lines == others


@pytest.mark.parametrize(
    ("line", "may_change"),
    [("a>1", False), ("a @ git+https://git.invalid/a@main", True), (f"git+https://git.invalid/a@{'1' * 40}", False)],
)
def test_only_what_may_change_is_installed_again_for_each_executor(line, may_change):
    assert (plan_of([line]) != plan_of([line])) == may_change


def test_an_empty_list_accepts_the_machines_packages():
    assert plan_of([]) == plans.PackagePlan() and not Requirements([]).job_source()

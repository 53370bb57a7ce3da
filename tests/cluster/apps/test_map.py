"""Tests of `tasksprint map` on a cluster, where each command runs in its own directory."""

import os

import pytest
from tests.modes import modes
from tests.waiting import wait_until


@pytest.fixture
def cluster(listed_cluster, tmp_path):
    """Return the module's cluster, set up to run commands in the test's temporary directory."""
    listed_cluster.work = tmp_path
    return listed_cluster


def run_map(cluster, *args, code=0):
    return cluster.run("map", *args, code=code, new_process=True)


def test_directories_are_created_on_the_client_and_copied_back(cluster, tmp_path):
    for name in ("out", "logs", *(f"many/{number}" for number in range(50))):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "a").write_text("text")
    (tmp_path / "log.sh").write_text("echo seen > logs/$1")
    run_map(cluster, "cp {} out && cp {} many/9/{}.copy && sh log.sh {} && mkdir new", "a")
    assert [(tmp_path / name).read_text() for name in ("out/a", "many/9/a.copy", "logs/a")] == [
        "text",
        "text",
        "seen\n",
    ]
    assert (tmp_path / "new").is_dir()


def test_an_output_is_no_more_readable_than_in_a_local_run(cluster, tmp_path):
    (tmp_path / "key").touch(0o600)
    (tmp_path / "usual").touch()
    run_map(cluster, "cp {} copy; mkdir -m 700 own empty; touch own/a made plain; chmod 600 made", "key")
    found = modes(*(tmp_path / name for name in ("copy", "own", "empty", "own/a", "made", "plain")))
    assert found == f"600 700 700 600 600 {modes(tmp_path / 'usual')}"


def test_names_need_not_be_utf8_or_short(cluster, tmp_path):
    names = [os.fsdecode(b"d\xe9j\xe0/caf\xe9"), "/".join(4 * ["n" * 250])]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("text")
    run_map(cluster, "tr a-z A-Z < {} > {}.up", *names)
    assert [(tmp_path / f"{name}.up").read_text() for name in names] == ["TEXT", "TEXT"]


def test_blocks_are_piped_into_commands(cluster, tmp_path):
    text = "".join(f"{number}\n" for number in range(100_000))
    (tmp_path / "in").write_text(text)
    before = ["sh", "-c", 'exec "$@" < in', "sh"]
    process = cluster.spawn("map", "-k", "--pipe", "--block", "100k", "cat; echo $PARALLEL_SEQ >&2", before=before)
    assert process.communicate(timeout=200) == (text, "1\n2\n3\n4\n5\n6\n")


def test_a_file_that_several_commands_write_gets_a_warning(cluster):
    stderr = run_map(cluster, "echo {} >> all", "a", "b", "c").stderr
    assert stderr.count("\n") == 1 and "several commands wrote all" in stderr


def test_halt_stops_the_run_and_an_oversized_command_fails_alone(cluster, tmp_path):
    run_map(cluster, "-j2", "--halt", "now,fail=1", "sleep {}; exit 7", "1000", "0", code=7)
    (tmp_path / "list").write_text("a\n" + "b" * 2_000_000 + "\nc\n")
    done = run_map(cluster, "-k", "-a", "list", "echo", code=1)
    assert done.stdout == "a\nc\n" and done.stderr == "the command and the names of its files take more than 960 KiB\n"


def test_files_are_named_from_the_workdir(cluster, tmp_path, tmp_path_factory):
    outside = tmp_path_factory.mktemp("outside") / "far"
    for path in (tmp_path / "top", tmp_path / "a" / "near", tmp_path / "b" / "other", outside):
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"{path.name}\n")
    done = run_map(cluster, "--wd", "a", "--lb", "cat ../top near {} > all; cp all {}.copy", ":::", str(outside))
    assert (tmp_path / "a" / "all").read_text() == outside.with_suffix(".copy").read_text() == "top\nnear\nfar\n"
    assert "only when it has ended" in done.stderr
    assert run_map(cluster, "--wd", "{}", "cat * # {}", ":::", "b").stdout == "other\n"


def test_a_pattern_whose_files_are_not_copied_gets_a_warning(cluster, tmp_path):
    (tmp_path / "in").mkdir()
    for name in ("in/ref.1", "in/ref.2"):
        (tmp_path / name).touch()
    assert not run_map(cluster, "ls in; cat in/ref.* ; echo 'in/*' {}", ":::", "a").stderr
    for pattern in ("{}.*", "in/ref.{1,2}"):
        stderr = run_map(cluster, f"echo {pattern} {{}}", ":::", "in/ref", "in/ref").stderr
        assert stderr.count("\n") == 1 and "the pattern in/ref.* matches in/ref." in stderr


def test_variables_reach_the_commands_but_not_the_task_logs(cluster, tmp_path):
    (tmp_path / "a").touch()
    variables = ["--env", "KEY=terces", "--env", "PYTHONHOME=/none"]
    done = run_map(cluster, *variables, "--wd", str(tmp_path), "ls {}; echo $KEY $PYTHONHOME", ":::", "a")
    assert (done.stdout, done.stderr) == ("a\nterces /none\n", "")

    def logs():
        return "".join(path.read_text() for path in cluster.folder.glob("first/logs/*/log.tasks"))

    wait_until(lambda: "PYTHONHOME" in logs())
    assert "terces" not in logs()

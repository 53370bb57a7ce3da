"""Tests of `tasksprint map` on a cluster whose machine shares the directory, or has a copy of it."""

import os

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.modes import modes
from tests.waiting import wait_until


@pytest.fixture(scope="module", params=["in place", "namespaces", "no namespaces"])
def any_cluster(request, tmp_path_factory):
    if request.param == "in place":
        yield request.getfixturevalue("listed_cluster")
        return
    folder, has_namespaces = tmp_path_factory.mktemp("apart"), request.param == "namespaces"
    with isolated_cluster(folder, clients=1, slots=2, hidden=[folder.parent], has_namespaces=has_namespaces) as started:
        started.environment |= started.variables | {"TASKSPRINT_LOG_LEVEL": "warning"}
        yield started


@pytest.fixture
def cluster(any_cluster, tmp_path):
    """Return the module's cluster, set up to run commands in the test's temporary directory."""
    any_cluster.work = tmp_path
    return any_cluster


def run_map(cluster, *args, code=0):
    return cluster.run("map", *args, code=code, new_process=True)


@pytest.mark.slow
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


@pytest.mark.slow
def test_an_output_is_no_more_readable_than_in_a_local_run(cluster, tmp_path):
    (tmp_path / "key").touch(0o600)
    (tmp_path / "usual").touch()
    run_map(cluster, "cp {} copy; mkdir -m 700 own empty; touch made plain; chmod 600 made", "key")
    found = modes(*(tmp_path / name for name in ("copy", "own", "empty", "made", "plain")))
    assert found == f"600 700 700 600 {modes(tmp_path / 'usual')}"


def test_moved_files_and_links_arrive(cluster, tmp_path):
    (tmp_path / "a").write_text("text")
    run_map(cluster, "mv {} b; ln -s b link", "a")
    assert (
        not (tmp_path / "a").exists() and (tmp_path / "link").is_symlink() and (tmp_path / "link").read_text() == "text"
    )


@pytest.mark.slow
def test_the_files_of_a_scripts_background_process_arrive(cluster, tmp_path):
    (tmp_path / "late.sh").write_text("(sleep 0.3; touch $1) &")
    run_map(cluster, "sh late.sh {}", "made")
    assert (tmp_path / "made").exists()


@pytest.mark.slow
def test_names_need_not_be_utf8_or_short(cluster, tmp_path):
    names = [os.fsdecode(b"d\xe9j\xe0/caf\xe9"), "/".join(4 * ["n" * 250])]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("text")
    run_map(cluster, "tr a-z A-Z < {} > {}.up", *names)
    assert [(tmp_path / f"{name}.up").read_text() for name in names] == ["TEXT", "TEXT"]


@pytest.mark.slow
def test_blocks_are_piped_into_commands(cluster, tmp_path):
    text = "".join(f"{number}\n" for number in range(100_000))
    (tmp_path / "in").write_text(text)
    before = ["sh", "-c", 'exec "$@" < in', "sh"]
    process = cluster.spawn("map", "-k", "--pipe", "--block", "100k", "cat; echo $PARALLEL_SEQ >&2", before=before)
    assert process.communicate(timeout=200) == (text, "1\n2\n3\n4\n5\n6\n")


@pytest.mark.slow
def test_several_commands_can_append_to_one_file(cluster, tmp_path):
    assert not run_map(cluster, "echo {} >> all", *map(str, range(50))).stderr
    assert sorted(map(int, (tmp_path / "all").read_text().split())) == list(range(50))


def test_a_command_that_would_overwrite_the_file_of_another_fails(cluster, tmp_path):
    if cluster.isolation is None or not cluster.isolation.hides_files:
        pytest.skip("in place, the last command wins")
    done = run_map(cluster, "sleep 0.5; echo {} > one", "a", "b", code=1)
    assert "has changed 'one'" in done.stderr and (tmp_path / "one").read_text() in ("a\n", "b\n")


@pytest.mark.slow
def test_halt_stops_the_run_and_an_oversized_command_fails_alone(cluster, tmp_path):
    run_map(cluster, "-j2", "--halt", "now,fail=1", "sleep {}; exit 7", "1000", "0", code=7)
    (tmp_path / "list").write_text("a\n" + "b" * 2_000_000 + "\nc\n")
    done = run_map(cluster, "-k", "-a", "list", "echo", code=1)
    assert done.stdout == "a\nc\n" and done.stderr == "the command and the names of its files take more than 960 KiB\n"


@pytest.mark.slow
def test_files_are_named_from_the_workdir(cluster, tmp_path, tmp_path_factory):
    outside = tmp_path_factory.mktemp("outside") / "far"
    for path in (tmp_path / "top", tmp_path / "a" / "near", tmp_path / "b" / "other", outside):
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"{path.name}\n")
    done = run_map(cluster, "--wd", "a", "--lb", "cat ../top near {} > all; cp all {}.copy", ":::", str(outside))
    assert (tmp_path / "a" / "all").read_text() == outside.with_suffix(".copy").read_text() == "top\nnear\nfar\n"
    assert "only when it has ended" in done.stderr
    assert run_map(cluster, "--wd", "{}", "cat * # {}", ":::", "b").stdout == "other\n"


@pytest.mark.slow
def test_patterns_and_named_hidden_files_are_found(cluster, tmp_path):
    (tmp_path / "in").mkdir()
    for name in ("in/ref.1", "in/ref.2", ".hidden"):
        (tmp_path / name).write_text(name[-1])
    done = run_map(cluster, "cat {}.* .hidden; rm {}.1", ":::", "in/ref")
    assert (done.stdout, done.stderr, os.listdir(tmp_path / "in")) == ("12n", "", ["ref.2"])


@pytest.mark.slow
def test_variables_reach_the_commands_but_not_the_task_logs(cluster, tmp_path):
    (tmp_path / "a").touch()
    variables = ["--env", "KEY=terces", "--env", "PYTHONHOME=/none"]
    done = run_map(cluster, *variables, "--wd", str(tmp_path), "ls {}; echo $KEY $PYTHONHOME", ":::", "a")
    assert (done.stdout, done.stderr) == ("a\nterces /none\n", "")

    def logs():
        return "".join(path.read_text() for path in cluster.folder.glob("**/logs/*/log.tasks"))

    wait_until(lambda: "PYTHONHOME" in logs())
    assert "terces" not in logs()

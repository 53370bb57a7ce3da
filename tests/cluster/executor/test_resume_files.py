"""`resume=` skips a call only if the files that it has used are unchanged, and those that it has written are there."""

import os
import shutil
import sqlite3
from contextlib import closing

import pytest
from tests.cluster.executor.resumed import local, project, remote  # noqa: F401

# ruff: noqa: F811

ONE_CALL = """
    def call():
        ran("call")
        return {}
    with Executor() as ex:
        print(ex.submit(call).result())
"""
USES = {
    "read": ("Path('data/a').read_text()", {"data/a": "2"}, "data/a has changed"),
    "listed": ("sorted(glob.glob('data/*'))", {"data/b": ""}, "data/b has appeared"),
    "tested": ("os.path.exists('data/b')", {"data/b": ""}, "data/b has appeared"),
    "by compiled code": ("__import__('numpy').fromfile('data/a', 'u1')", {"data/a": "2"}, "data/a has changed"),
    "by a program": ("subprocess.check_output('cd data; cat a', shell=True)", {"data/a": "2"}, "data/a has changed"),
    "as a program": ("subprocess.check_output(['sh', 'tool'])", {"tool": "echo 2"}, "tool has changed"),
}


@pytest.mark.parametrize("use", [pytest.param(it, marks=[pytest.mark.slow] * (it != "by a program")) for it in USES])
def test_a_call_runs_again_only_if_a_file_that_it_has_used_has_changed(project, use):
    expression, change, reason = USES[use]
    project.script(ONE_CALL.format(expression))
    project.write(files := {"data/a": "1", "tool": "echo 1"})
    first = project.run()
    project.write(files | {"plot.png": "new"})
    assert (first.said, project.run()) == ("", (first.out, [], "skipped 1 call and ran 0"))
    project.write(change)
    changed = project.run()
    assert (changed.ran, changed.said) == (["call"], f"skipped 0 calls and ran 1 because {reason}")
    assert first.out != changed.out == project.run(TASKSPRINT_RECORD="").out


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 100_000])
def test_a_change_that_keeps_the_size_and_time_is_noticed(project, size):
    project.script(ONE_CALL.format("Path('a').read_text()[0]"))
    project.write({"a": "1" * size})
    project.run()
    before = os.stat(project / "a")
    project.write({"a": "2" * size})
    os.utime(project / "a", ns=(before.st_atime_ns, before.st_mtime_ns))
    assert project.run().out == "2"


@pytest.mark.slow
def test_an_input_counts_as_the_call_saw_it(local):
    local.script("""
        def call(flags):
            text = Path("a").read_text()
            subprocess.run(f"echo > {flags}/read; until [ -e {flags}/go ]; do sleep 0.02; done", shell=True)
            return text
        with Executor() as ex:
            future = ex.submit(call, "__pycache__")
            while not os.path.exists("__pycache__/read"):
                time.sleep(0.01)
            Path("a").write_text("new")
            Path("__pycache__/go").touch()
            print(future.result())
    """)
    local.write({"a": "old", "__pycache__/unobserved": ""})
    assert [local.run().out for _ in range(2)] == ["old", "new"]


ROUTES = {
    "map": "with Executor() as ex: print(sum(ex.map(size, names)))",
    "submit": "with Executor() as ex: print(sum(ex.submit(size, each).result() for each in names))",
    "pool": "with tasksprint.Pool(2, resume=record) as pool: print(sum(pool.map(size, names)))",
    "joblib": "import joblib, tasksprint.joblib; tasksprint.joblib.register()\n"
    "with joblib.parallel_config('tasksprint', resume=record):\n"
    "    print(sum(joblib.Parallel(2)(map(joblib.delayed(size), names))))",
}


@pytest.mark.parametrize("route", [pytest.param(it, marks=[pytest.mark.slow] * (it != "map")) for it in ROUTES])
def test_an_edit_of_one_input_among_100_arguments_repeats_one_call(local, route):
    text = "def size(path):\n    ran(path)\n    return len(Path(path).read_text())\n"
    local.script(f"{text}names = sorted(glob.glob('data/*'))\n{ROUTES[route]}", max_workers=2)
    local.write({f"data/{each}": "x" for each in range(100)})
    local.run()
    local.write({"data/17": "xyz"})
    assert local.run() == ("102", ["data/17"], "skipped 99 calls and ran 1 because data/17 has changed")


@pytest.mark.slow
def test_an_argument_names_a_file_by_its_last_part_also_for_a_later_call_that_remembers_it(local):
    local.script("""
        load = functools.cache(lambda name: Path("data", name).read_text())
        def call(name):
            ran(name)
            return load(name)
        with Executor() as ex:
            print(*ex.map(call, "abca"))
    """)
    local.write({f"data/{each}": each for each in "abc"})
    local.run()
    local.write({"data/a": "x"})
    assert local.run()[:2] == ("x b c x", ["a", "a"])


@pytest.mark.slow
def test_removing_the_file_that_has_blocked_one_call_repeats_no_other(local):
    local.script("""
        def create(case):
            ran(case)
            open(f"{case}.out", "x").close()
        with Executor() as ex:
            [ex.submit(create, case).exception() for case in range(3)]
    """)
    local.write({"0.out": ""})
    local.run()
    os.remove(local / "0.out")
    assert local.run().ran == ["0"]


@pytest.mark.slow
def test_a_call_depends_on_what_its_worker_remembers(project):
    project.script("""
        @functools.cache
        def rate():
            return int(Path("rate").read_text())
        with Executor() as ex:
            print(list(ex.map(lambda x: x * rate(), range(1, 6))))
    """)
    found = []
    for rate in "223":
        project.write({"rate": rate})
        found.append(project.run()[::2])
    assert found[1:] == [
        ("[2, 4, 6, 8, 10]", "skipped 5 calls and ran 0"),
        ("[3, 6, 9, 12, 15]", "skipped 0 calls and ran 5 because rate has changed"),
    ]


@pytest.mark.slow
def test_a_file_that_the_script_writes_between_calls_counts_as_it_is_for_each(project):
    project.script("""
        def call(case):
            ran(case)
            return Path("settings").read_text()
        with Executor() as ex:
            for case, text in enumerate(sys.argv[1]):
                Path("settings").write_text(text)
                print(ex.submit(call, case).result())
            os.remove("settings")
            ex.submit(ran, "last").result()
    """)
    project.run("aab")
    assert [project.run(each)[:2] for each in ("aab", "aac")] == [("a\na\nb", []), ("a\na\nc", ["2", "last"])]


WRITING = """
    def write(case):
        ran(case)
        os.makedirs("out", exist_ok=True)
        Path(f"out/{case}.tmp").write_text(str(case))
        os.rename(f"out/{case}.tmp", f"out/{case}")
    with Executor() as ex:
        list(ex.map(write, range(6)))
"""


def test_a_call_runs_again_if_its_output_is_gone_or_has_changed(project):
    project.script(WRITING, max_workers=2)
    project.run()
    os.remove(project / "out/2")
    project.write({"out/4": "5"})
    assert [project.run().ran for _ in range(2)] == [["2", "4"], []]
    shutil.rmtree(project / "out")
    assert len(project.run().ran) == 6
    for name in "13":
        os.remove(project / "out" / name)
    assert project.run().said == "skipped 4 calls and ran 2 because out/1 or another file is gone"
    assert {each.name: each.read_text() for each in (project / "out").iterdir()} == {it: it for it in "012345"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "made", ["__import__('tempfile').mkstemp()[1]", "'/dev/shm/' + SharedMemory(create=True, size=1, track=False).name"]
)
def test_a_temporary_file_whose_name_a_call_returns_is_an_output(local, made):
    local.script(f"""
        from multiprocessing.shared_memory import SharedMemory
        with Executor() as ex:
            os.remove(ex.submit(lambda: {made}).result())
    """)
    local.run()
    assert local.run().said.endswith("is gone")


@pytest.mark.slow
def test_a_file_that_a_call_only_touches_is_an_output(local):
    local.script(ONE_CALL.format("Path('marker').touch()"))
    local.write({"marker": ""})
    local.run()
    os.remove(local / "marker")
    assert (local.run().ran, (local / "marker").exists()) == (["call"], True)


@pytest.mark.slow
def test_an_output_that_other_arguments_have_overwritten_is_written_again(project):
    project.script("with Executor() as ex: ex.submit(Path('out').write_text, sys.argv[1]).result()")
    assert [(project.run(each), (project / "out").read_text())[1] for each in "aba"] == list("aba")


APPENDING = """
    def simulate(case):
        ran(case)
        with open("rows", "a") as table:
            print(Path(case).read_text(), file=table)
    if sys.argv[1:]:
        Path("rows").write_text("header\\n")
    with Executor() as ex:
        {}
"""
CALLS = ["list(ex.map(simulate, 'abcde'))", "for case in 'abcde': ex.submit(simulate, case).result()"]


@pytest.mark.slow
@pytest.mark.parametrize("calls", CALLS)
@pytest.mark.parametrize("rows", ["12345", "11111"])
def test_no_row_is_lost_if_the_script_writes_the_header_again(project, calls, rows):
    project.script(APPENDING.format(calls), max_workers=2)
    project.write(dict(zip("abcde", rows, strict=True)))
    project.run("header")
    assert project.run("header").said == "skipped 0 calls and ran 5 because rows has changed"
    assert sorted((project / "rows").read_text().split()) == [*rows, "header"]


@pytest.mark.slow
@pytest.mark.parametrize("calls", CALLS)
def test_calls_that_append_leave_each_other_valid_and_a_repeated_one_is_told(project, calls):
    project.script(APPENDING.format(calls), max_workers=2)
    project.write({each: each for each in "abcde"})
    project.run()
    assert project.run().ran == []
    project.write({"b": "x"})
    assert project.run().said == "skipped 4 calls and ran 1 because b has changed; calls have appended to rows again"
    assert (project.run().ran, sorted((project / "rows").read_text().split())) == ([], list("abcdex"))


@pytest.mark.slow
def test_a_log_that_stays_open_counts_for_each_call_that_writes_to_it(local):
    local.script("""
        @functools.cache
        def log():
            return open("log", "a")
        with Executor() as ex:
            list(ex.map(lambda case: print(case, file=log()), range(4)))
    """)
    local.run()
    assert local.run().said == "skipped 4 calls and ran 0"
    local.write({"log": "0\n1\n"})
    assert (local.run().said[:25], (local / "log").read_text()) == ("skipped 2 calls and ran 2", "0\n1\n2\n3\n")


@pytest.mark.slow
@pytest.mark.parametrize("target", ["OUT", "kept()"])
def test_writes_through_a_map_that_stays_open_count_for_each_call(local, target):
    local.script(f"""
        import numpy
        OUT = numpy.memmap("out", "u1", "w+", shape=6)
        kept = functools.cache(lambda: numpy.memmap("out", "u1", "r+"))
        def fill(at):
            {target}[at] = 1
        with Executor() as ex:
            list(ex.map(fill, range(6)))
        print(OUT.sum())
    """)
    assert [local.run().out for _ in range(3)] == ["6"] * 3


@pytest.mark.slow
def test_a_database_that_calls_fill_must_be_as_the_last_one_has_left_it(local):
    local.script("""
        def store(case, value):
            ran(case)
            with (db := sqlite3.connect("results.db")):
                db.execute("CREATE TABLE IF NOT EXISTS results (name PRIMARY KEY, value)")
                db.execute("INSERT OR REPLACE INTO results VALUES (?, ?)", (case, value))
            db.close()
        with Executor() as ex:
            list(ex.map(store, range(9), sys.argv[1]))
    """)

    def run(values):
        ran = "".join(local.run(values).ran)
        with closing(sqlite3.connect(local / "results.db")) as db:
            return ran, "".join(each for (each,) in db.execute("SELECT value FROM results ORDER BY name"))

    assert [run(each) for each in ("abc", "abc", "abcd", "axcd", "abcd")] == [
        ("012", "abc"), ("", "abc"), ("3", "abcd"), ("1", "axcd"), ("1", "abcd"),
    ]  # fmt: skip
    with closing(sqlite3.connect(local / "results.db")) as db, db:
        db.execute("DELETE FROM results WHERE name = 2")
    assert run("abcd") == ("0123", "abcd")


@pytest.mark.slow
@pytest.mark.parametrize("change", ["os.remove('a')", "Path('a').write_text(text * 2)", "os.rename('a', 'b')"])
def test_a_call_that_changes_its_own_input_is_found(project, change):
    project.script(ONE_CALL.format(f"[text := Path('a').read_text(), {change}][0]"))
    project.write({"a": "1"})
    assert [project.run()[:2] for _ in range(2)] == [("1", ["call"]), ("1", [])]
    project.write({"a": "3"})
    assert project.run()[:2] == ("3", ["call"])


STAGES = """
    def prepare(name):
        ran(name)
        Path(f"out/{name}").write_text(Path(name).read_text().strip())
    def combine():
        ran("combine")
        return "".join(Path(each).read_text() for each in sorted(glob.glob("out/*")))
    os.makedirs("out", exist_ok=True)
    with Executor() as ex:
        futures = [ex.submit(prepare, name) for name in sys.argv[1]]
        WAITING
        print(ex.submit(combine).result())
"""


@pytest.mark.slow
def test_a_later_stage_runs_again_only_if_the_files_of_the_earlier_one_differ(project):
    project.script(STAGES.replace("WAITING", "[each.result() for each in futures]"))
    project.write({"a": "1", "b": "2", "c": "3"})
    project.run("ab")
    found = []
    for names, change in [("ab", {}), ("ab", {"a": "1 "}), ("ab", {"a": "4"}), ("abc", {})]:
        project.write(change)
        found.append(project.run(names)[:2])
    assert found == [("12", []), ("12", ["a"]), ("42", ["a", "combine"]), ("423", ["c", "combine"])]


@pytest.mark.slow
def test_a_call_is_not_skipped_while_an_earlier_one_writes_its_input_again(local):
    local.script(STAGES.replace("WAITING", ""))
    local.write({"a": "1", "b": "2", "c": "3"})
    local.run("ab")
    local.write({"a": "4"})
    assert [local.run(each).out for each in ("ab", "abc")] == ["42", "423"]


@pytest.mark.slow
def test_a_listing_ignores_what_the_calls_themselves_add(project):
    project.script("""
        def count(case):
            ran(case)
            Path(f"{case}.out").write_text(str(len(glob.glob("*.csv"))))
        with Executor() as ex:
            list(ex.map(count, range(4)))
            ex.submit(Path("summary").touch).result()
    """)
    project.write({"a.csv": "", ".hidden": ""})
    project.run()
    assert project.run().said == "skipped 5 calls and ran 0"


@pytest.mark.slow
@pytest.mark.parametrize("folder", ["folder", "'data'"])
def test_the_record_grows_linearly_if_each_call_lists_a_directory_and_adds_to_it(local, folder):
    local.script(f"""
        def call(case, folder):
            Path(f"data/{{case}}.out").write_text(str(len(glob.glob({folder} + "/*.csv"))))
        with Executor() as ex:
            list(ex.map(call, range(300), ["data" * ({folder!r} == "folder")] * 300))
    """)
    local.write({f"data/{each}.csv": "" for each in range(1_000)})
    local.run()
    assert (local.run().said, (local / "done/calls.db").stat().st_size < 300 * 2_000) == (
        "skipped 300 calls and ran 0",
        True,
    )
    local.write({"data/new.csv": ""})
    assert local.run().said == "skipped 0 calls and ran 300 because data/new.csv has appeared"


@pytest.mark.slow
def test_the_files_of_nested_calls_count_for_the_outer_one(project):
    project.script(
        """
        def inner(name):
            time.sleep(0.3)
            return Path(name).read_text()
        def outer():
            ran("outer")
            with tasksprint.Executor() as nested:
                return "".join(nested.map(inner, "abcd"))
        with Executor() as ex:
            print(ex.submit(outer).result())
        """,
        max_workers=2,
    )
    project.write({each: each for each in "abcd"})
    assert [project.run()[:2] for _ in range(2)] == [("abcd", ["outer"]), ("abcd", [])]
    for name, expected in zip("abcd", ["xbcd", "xxcd", "xxxd", "xxxx"], strict=True):
        project.write({name: "x"})
        assert project.run().out == expected


@pytest.mark.slow
def test_what_a_call_has_read_before_its_checkpoint_counts(project):
    project.script("""
        def call():
            if (text := tasksprint.restored(None)) is None:
                tasksprint.checkpoint(Path("a").read_text())
                time.sleep(1)
                os._exit(1)
            return text
        __import__("logging").disable()  # The restart is reported.
        with Executor() as ex:
            print(ex.options(retries=1).submit(call).result())
    """)
    found = [(project.write({"a": each, "other": other}), project.run())[1] for each, other in ("1x", "1y", "2y")]
    assert [each.out + each.said.partition("ran")[2] for each in found] == ["1", "1 0", "2 1 because a has changed"]


@pytest.mark.slow
def test_what_the_initializer_of_a_pool_has_read_counts(local):
    local.script("""
        def load():
            global TEXT
            TEXT = "".join(Path(each).read_text() for each in sorted(glob.glob("data/*")))
        def first(_):
            return TEXT[0]
        with tasksprint.Pool(1, load, resume=record) as pool:
            print(*pool.map(first, range(2)))
    """)
    local.write({f"data/{each}": "x" for each in range(100)})
    assert [local.run()[::2] for _ in range(2)] == [("x x", ""), ("x x", "skipped 2 calls and ran 0")]
    local.write({"data/0": "y"})
    assert local.run().out == "y y"


@pytest.mark.slow
def test_a_file_outside_the_directory_counts(local):
    local.script(ONE_CALL.format("Path('../outside').read_text()"))
    assert [(local.write({"../outside": each}), local.run()[:2])[1] for each in "112"] == [
        ("1", ["call"]), ("1", []), ("2", ["call"]),
    ]  # fmt: skip


# --- Without the observer ---


def test_a_machine_without_the_observer_needs_files(local):
    local.script(ONE_CALL.format("Path('a').read_text()"))
    with local.start(TASKSPRINT_OBSERVER="off") as process:
        out, errors = process.communicate()
    assert (process.returncode, out) == (1, "")
    assert "because it has TASKSPRINT_OBSERVER=off: list the inputs with Executor(files=[...])" in errors


@pytest.mark.slow
def test_without_the_observer_a_call_depends_on_all_listed_files_and_on_its_outputs(local):
    local.script(ONE_CALL.format("Path('out').write_text(Path('data/a').read_text())"), files=["data"], outputs=["out"])
    found = []
    for change in [{"data/a": "1", "data/b": "1"}, {"other": ""}, {"data/b": "2"}, {"data/c": ""}, {"out": "x"}, {}]:
        local.write(change)
        found.append(len(local.run(TASKSPRINT_OBSERVER="off").ran))
    assert found == [1, 0, 1, 1, 1, 0]

"""`resume=` compares the code, packages, variables, settings and random numbers that a call can reach."""

import os
import subprocess
import sys

import pytest
from tests.cluster.executor.resumed import local, project, remote  # noqa: F401

from tasksprint import ResumeReport, resume_report

# ruff: noqa: F811

ONE_CALL = """
{top}
def call():
    ran("call")
    return {expression}
def unrelated():
    return "UNRELATED"
with Executor() as ex:
    print(ex.submit(call).result())
"""
PARSED = "import argparse; parser = argparse.ArgumentParser(); parser.add_argument('a'); parser.add_argument('b')\n"
# Each case has the script's first lines, what its call returns, and the reason after VALUE has changed.
CASES = {
    "global": ("RATE = VALUE", "RATE", "the global RATE differs"),
    "function": ("def rate(): return VALUE", "rate()", "the code of rate has changed"),
    "default": ("def rate(by=VALUE): return by", "rate()", "the default arguments of rate differ"),
    "option": (f"{PARSED}args = parser.parse_args()", "args.a", "the global args.a differs"),
    "command line": ("", "sys.argv[1]", "sys.argv differs"),
    "variable of the script": ("os.environ['RATE'] = 'VALUE'", "os.environ['RATE']", "the variable RATE differs"),
    "variable of a program": (
        "os.environ['RATE'] = 'VALUE'", "subprocess.check_output(['printenv', 'RATE'])", "the variable RATE differs"
    ),
    "setting of Python": (
        "import decimal; decimal.getcontext().prec = VALUE", "decimal.Decimal(1) / 3", "the settings of decimal differ"
    ),
    "setting of a library": (
        "import numpy as np; np.set_printoptions(VALUE)", "str(np.ones(1) / 3)", "the settings of numpy differ"
    ),
    "subclass": (
        "class Model: pass\nclass Linear(Model):\n    def fit(self): return VALUE",
        "Model.__subclasses__()[0]().fit()",
        "the code of Linear.fit has changed",
    ),
    "import_module": (
        "import importlib, model", "importlib.import_module('model').fit()", "the module model has changed"
    ),
    "effect of an import": ("import effect, json", "effect.rate()", "the module effect has changed"),
}  # fmt: skip


@pytest.mark.parametrize("case", [pytest.param(it, marks=[pytest.mark.slow] * (it != "option")) for it in CASES])
def test_a_call_runs_again_only_if_something_that_it_reaches_differs(project, case):
    top, expression, reason = CASES[case]

    def run(value, other, **variables):
        project.script(ONE_CALL.format(top=top, expression=expression).replace("VALUE", value).replace("UNRE", other))
        project.write({
            "model.py": f"# {other}\ndef fit(): return {value}",
            "effect.py": f"import string\nstring.RATE = {value}\nUNUSED = {other!r}\ndef rate(): return string.RATE",
        })  # fmt: skip
        return project.run(value, "same" if case == "command line" else other, **variables)

    first = run("1", "a", SSH_CONNECTION="a", WINDOWID="1")
    assert run("1", "b", SSH_CONNECTION="b", GIT_ASKPASS="2") == (first.out, [], "skipped 1 call and ran 0")
    changed = run("2", "b")
    assert changed.said == f"skipped 0 calls and ran 1 because {reason}"
    assert first.out != changed.out == run("2", "b", TASKSPRINT_RECORD="").out


@pytest.mark.slow
@pytest.mark.parametrize("name", ["RATE", "SLURM_ARRAY_TASK_ID"])
def test_a_variable_of_the_shell_counts_if_the_call_asks_for_it(local, name):
    local.script(ONE_CALL.format(top="", expression=f"os.getenv({name!r})"))
    runs = [{}, {name: "1"}, {name: "1", "OTHER": "1"}, {name: "2"}]
    assert [local.run(**each)[:2] for each in runs] == [("None", ["call"]), ("1", ["call"]), ("1", []), ("2", ["call"])]


@pytest.mark.slow
def test_a_library_that_looks_around_makes_no_unrelated_variable_count(local):
    pytest.importorskip("dask")
    local.script(ONE_CALL.format(top="import dask", expression="dask.config.get('rate', 0), subprocess.call('uname')"))
    found = [local.run(**each).said.partition("ran ")[2] for each in ({}, {"OTHER": "1"}, {"DASK_RATE": "1"})]
    assert found == ["", "0", "1 because the variable DASK_RATE differs"]


@pytest.mark.slow
def test_the_data_of_a_package_outside_the_directory_counts_and_a_new_file_beside_a_module_does_not(project):
    top = "sys.path.append(os.path.abspath('../source')); import tables, beside"
    project.script(ONE_CALL.format(top=top, expression="tables.rate() + beside.UNIT"))
    text = "import os\ndef rate(): return open(os.path.dirname(__file__) + '/rate.txt').read()"
    project.write({"../source/tables/__init__.py": text, "beside.py": "UNIT = '%'"})
    changes = [{"../source/tables/rate.txt": "1"}, {"plot.png": ""}, {"../source/tables/rate.txt": "2"}]
    found = [(project.write(each), project.run()[:2])[1] for each in changes]
    assert found == [("1%", ["call"]), ("1%", []), ("2%", ["call"])]


def install(project, name, version, text):
    for old in (project / "../site-packages").glob(f"{name}-*"):
        old.rename(old.with_name(f"{name}-{version}.dist-info"))
    project.write({
        f"../site-packages/{name}/__init__.py": text,
        f"../site-packages/{name}-{version}.dist-info/METADATA": f"Name: {name}\nVersion: {version}\n",
        f"../site-packages/{name}-{version}.dist-info/RECORD": f"{name}/__init__.py,,\n",
    })  # fmt: skip


@pytest.mark.slow
def test_only_the_packages_count_that_the_worker_has_imported_or_missed(local):
    top = "sys.path.append('../site-packages')"
    local.script(ONE_CALL.format(top=top, expression="__import__('toy').answer()"))
    text = "def answer():\n    try: import extra\n    except ImportError: return {}\n    return 'extra'"
    steps = [
        lambda: install(local, "toy", "1.0", text.format(1)),
        lambda: install(local, "unrelated", "1.0", ""),
        lambda: install(local, "toy", "2.0", text.format(2)),
        lambda: local.write({"../site-packages/toy/__init__.py": text.format(3)}),
        lambda: install(local, "extra", "1.0", ""),
    ]
    found = [(step(), local.run())[1] for step in steps]
    assert [each.out for each in found] == ["1", "1", "2", "3", "extra"]
    assert [each.said.partition("ran ")[2] for each in found[1:]] == [
        "0", *(f"1 because the package {name} has changed" for name in ("toy", "toy", "extra")),
    ]  # fmt: skip


@pytest.mark.slow
def test_a_program_counts_also_if_another_comes_first_on_the_path(local):
    local.script(ONE_CALL.format(top="", expression="subprocess.check_output(['tool'], text=True).strip()"))
    local.write({"../one/tool": "#!/bin/sh\necho 1", "../two/tool": "#!/bin/sh\necho 22"})
    for each in ("one", "two"):
        (local / f"../{each}/tool").chmod(0o755)
    paths = [f"{local / '..' / each}:{os.environ['PATH']}" for each in ("one", "one", "two")]
    assert [local.run(PATH=each)[:2] for each in paths] == [("1", ["call"]), ("1", []), ("22", ["call"])]


# --- Random numbers ---

DRAWING = """
import joblib, numpy, tasksprint.joblib
def draw(case):
    ran(case)
    return random.random() + numpy.random.random()
if seed := int(sys.argv[1]):
    random.seed(seed), numpy.random.seed(seed)
cases = range(*map(int, sys.argv[2:]))
"""
ROUTES = {
    "map": "with Executor() as ex: print(*ex.map(draw, cases))",
    "submit": "with Executor() as ex: print(*[ex.submit(draw, each).result() for each in cases])",
    "pool": "with tasksprint.Pool(2, resume=record) as pool: print(*pool.map(draw, cases))",
    "joblib": "tasksprint.joblib.register()\nwith joblib.parallel_config('tasksprint', resume=record):\n"
    "    print(*joblib.Parallel(2)(map(joblib.delayed(draw), cases)))",
}


@pytest.mark.slow
@pytest.mark.parametrize("route", ROUTES)
def test_a_seeded_script_draws_the_same_numbers_as_without_a_record(local, route):
    local.script(DRAWING + ROUTES[route])
    for arguments, count in [("1 0 10", 10), ("1 0 16", 6), ("1 0 16", 0), ("1 1 16", 15), ("2 1 16", 15)]:
        done = local.run(*arguments.split())
        assert (done.out, len(done.ran)) == (local.run(*arguments.split(), TASKSPRINT_RECORD="").out, count)


@pytest.mark.slow
@pytest.mark.parametrize("route", ROUTES)
def test_in_an_unseeded_script_a_new_call_has_numbers_of_its_own(local, route):
    local.script(DRAWING + ROUTES[route])
    first, extended = (local.run("0", start, "20") for start in ("10", "0"))
    numbers = extended.out.split()
    assert (numbers[10:], len(set(numbers)), len(extended.ran)) == (first.out.split(), 20, 10)


@pytest.mark.slow
def test_a_seed_in_the_initializer_gives_the_numbers_of_a_run_without_a_record(local):
    local.script(f"{DRAWING}with Executor(initializer=random.seed, initargs=[1]) as ex:"
                 " print(*ex.map(lambda _: random.random(), cases))")  # fmt: skip
    local.run("0", "5", "10")
    assert local.run("0", "0", "10").out == local.run("0", "0", "10", TASKSPRINT_RECORD="").out


@pytest.mark.slow
def test_a_call_that_draws_nothing_does_not_depend_on_the_seed(local):
    local.script(f"{DRAWING}with Executor() as ex: list(ex.map(ran, cases))")
    local.run("1", "5", "10")
    assert local.run("2", "4", "10").ran == ["4"]


@pytest.mark.parametrize("imports", ["import random, tasksprint", "import tasksprint, random", "import random"])
def test_a_seed_is_recognized_after_any_number_of_draws(imports):
    text = f"""{imports}
import sys
sys.argv[1:] and random.seed(1)
import tasksprint
random.randbytes(10**7)
from tasksprint.executor.resume import seeded
print(list(seeded.seeded_states()))"""
    found = [subprocess.check_output([sys.executable, "-c", text, *each], text=True) for each in ([], ["seed"])]
    assert found == ["[]\n", "['random']\n"]


# --- The report ---


@pytest.mark.slow
def test_a_run_has_one_line_for_all_its_executors_and_the_same_from_python(local):
    local.script("""
        for names in sys.argv[1:]:
            with Executor() as ex:
                list(ex.map(os.path.exists, names))
        report = tasksprint.resume_report("done")
        print(report.skipped, report.ran, dict(report.reasons))
    """)
    local.run("ab", "c")
    local.write({"a": ""})
    assert local.run("ab", "cde")[::2] == (
        "2 3 {'a has appeared': 1, 'the record has no result': 2}",
        "skipped 2 calls and ran 3, 2 of them because the record has no result",
    )


def test_the_line_keeps_a_name_as_text_and_counts_the_unchecked_calls():
    report = ResumeReport(2, appended=set("abcd"), unchecked=2)
    report.reasons["\x1b[2J\n is gone"] += 1
    assert str(report) == (
        r"resume= skipped 2 calls and ran 1 because \x1b[2J\n is gone; calls have appended to a, b, c and 1 other file "
        "again; the files of 2 calls from TaskSprint 0.7 could not be checked"
    )


def test_a_report_of_another_directory_is_refused():
    with pytest.raises(ValueError, match="this process has not used resume='other'"):
        resume_report("other")

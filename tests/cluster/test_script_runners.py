"""A script gives the same answer, however it is started."""

import textwrap

import pytest
from tests.cluster.running import python

SCRIPT = """
    import dataclasses, functools, multiprocessing, sqlite3, tasksprint
    FACTOR, DATABASE, RAW = 1, sqlite3.connect(":memory:"), b"raw"
    @dataclasses.dataclass
    class Profile:  # cProfile has this name too.
        value: int
    @functools.cache
    def double(number): return DATABASE.execute("select 2 * ?", [number]).fetchone()[0]
    def run(given): return Profile(double(given.value) * FACTOR + OFFSET)
    def prepare():
        global FACTOR
        FACTOR = 5
    def main():
        global OFFSET
        OFFSET = 1
        with tasksprint.Executor(1, initializer=prepare) as ex:
            print(ex.submit(run, Profile(2)).result() == Profile(21))
    if __name__ == "__main__":
        {start}
"""
IN_CHILD = "child = multiprocessing.get_context({!r}).Process(target=main); child.start(); child.join()"


def run(tmp_path, text, *arguments, **variables):
    (tmp_path / "script.py").write_text(textwrap.dedent(text))
    done = python(tmp_path, *arguments, **variables)
    assert done.stderr == ""
    return done.stdout


@pytest.mark.parametrize(
    "arguments",
    [
        ["-m", "cProfile", "-o", "profile", "script.py"],
        ["-c", "import runpy; runpy.run_module('script', run_name='__main__')"],
        ["-bb", "script.py"],
    ],
)
def test_the_script_may_run_under_a_tool(tmp_path, arguments):
    assert run(tmp_path, SCRIPT.format(start="main()"), *arguments) == "True\n"


def test_a_tool_may_run_several_scripts(tmp_path):
    tool = "import runpy\nfor _ in 'ab': runpy.run_module('script', run_name='__main__')"
    assert run(tmp_path, SCRIPT.format(start="main()"), "-c", tool) == "True\nTrue\n"


def test_a_script_that_runs_other_code_as_main_stays_the_script(tmp_path):
    start = "exec('main()', {'__name__': '__main__', 'main': main})"
    assert run(tmp_path, SCRIPT.format(start=start), "script.py") == "True\n"


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_a_child_of_multiprocessing_may_use_an_executor(tmp_path, method):
    assert run(tmp_path, SCRIPT.format(start=IN_CHILD.format(method)), "script.py") == "True\n"


def test_workers_get_the_interpreters_options_but_their_programs_do_not(tmp_path):
    text = """
        import os, subprocess, sys, tasksprint
        def look():
            program = subprocess.run([sys.executable, "-c", "assert False"], capture_output=True)
            return sys.flags.optimize, sys.flags.dont_write_bytecode, sys.flags.utf8_mode, program.returncode
        with tasksprint.Executor(1) as ex:
            print(ex.submit(look).result())
    """
    assert run(tmp_path, text, "-OO", "-B", "-Xutf8", "script.py") == "(2, 1, 1, 1)\n"


def test_an_example_in_a_docstring_causes_no_warning(tmp_path):
    text = """
        import tasksprint
        def square(number):
            '''
            >>> with tasksprint.Executor(1) as ex: ex.submit(square, 3).result()
            9
            '''
            return number * number
    """
    assert "1 passed" in run(tmp_path, text, "-m", "doctest", "-v", "script.py")


def test_a_property_test_causes_no_warning(tmp_path):
    text = """
        import hypothesis, tasksprint
        def negate(number): return -number
        @hypothesis.settings(max_examples=1, deadline=None)
        @hypothesis.given(hypothesis.strategies.integers())
        def test_it(number):
            with tasksprint.Executor(1) as ex:
                assert ex.submit(negate, number).result() == -number
    """
    assert "1 passed" in run(tmp_path, text, "-m", "pytest", "-W", "error::RuntimeWarning", "script.py")

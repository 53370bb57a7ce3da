"""An error names a library's setter whose effect a worker lacks."""

import textwrap

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script
from tests.mirror.refusals import refused

LIBRARY = """
import contextvars, logging, sys
log, _state = logging.getLogger("desk"), {}
class add_log:  # As in logzero.
    def __init__(self, name): log.addHandler(logging.FileHandler(name))
class colorize:  # As in colorama.
    def __init__(self, color): _state["output"] = color, sys.stdout
class Scope:
    def __init__(self): self._tags = {}
    def add(self, key, value): self._tags[key] = value
_scope, _screen, _sizes = contextvars.ContextVar("scope"), None, {}
def scope():  # As in Sentry.
    if (found := _scope.get(None)) is None:
        _scope.set(found := Scope())
    return found
def tag(key, value): return scope().add(key, value)
class Screen:  # As in rich.
    def __init__(self, width=80): self.width = width
    def show(self, text): text.center(self.width)
def screen():
    global _screen
    if _screen is None:
        _screen = Screen()
    return _screen
def resize(width): screen().__dict__ = vars(Screen(width))
def show(text): return screen().show(text)
class Checker:
    def __init__(self, text): self.size(text)
    def size(self, text):
        _sizes[text] = len(text)
        return _sizes[text]
"""
LOGGER = "type(%r, (logging.Logger,), {})"
# Each setter, its arguments in the script, other arguments, and an expression that reads the setting.
SETTERS = {
    "joblib.parallel_config": ("n_jobs=3", "n_jobs=2", "joblib.effective_n_jobs(None)"),
    "logging.setLoggerClass": (LOGGER % "A", LOGGER % "B", "logging.getLoggerClass().__name__"),
    "desk.tag": ("'a', 1", "'a', 2", "vars(desk.scope())"),
    "desk.resize": ("30", "40", "desk.screen().width"),
}


def run(folder, module, before, call, initializer="pass", inside="pass", after=""):
    (library := folder / "site-packages").mkdir(exist_ok=True)
    (library / "desk.py").write_text(textwrap.dedent(LIBRARY))
    text = f"""
        import {module}, tasksprint
        {before}
        def start(): {initializer}
        def look(_): return {call}
        with tasksprint.Executor(2, initializer=start) as ex:
            {inside}
            list(ex.map(look, range(4)))
        {after}
    """
    return script(folder, text, PYTHONPATH=str(library)).stderr


@pytest.mark.parametrize("setter", SETTERS)
def test_a_missing_setting_is_an_error(tmp_path, setter):
    arguments, _, call = SETTERS[setter]
    with refused(f"use of {setter} does not reach the workers"):
        run(tmp_path, setter.partition(".")[0], f"{setter}({arguments})", call)


@pytest.mark.parametrize("setter", SETTERS)
def test_the_initializer_may_choose_another_value(tmp_path, setter):
    arguments, others, call = SETTERS[setter]
    assert run(tmp_path, setter.partition(".")[0], f"{setter}({arguments})", call, f"{setter}({others})") == ""


def test_the_setter_may_be_in_a_function_and_a_call_may_use_its_name_for_something_else(tmp_path):
    before = "def setup(): desk.tag('a', 1)\n        setup()"
    with refused("use of desk.tag does not reach the workers"):
        run(tmp_path, "desk", before, "[tag for tag in vars(__import__('desk').scope())]")


@pytest.mark.parametrize(
    ("before", "call"),
    [
        pytest.param("desk.tag('a', 1)", "1", id="no call uses the library"),
        pytest.param("if not desk: desk.tag('a', 1)", "vars(desk.scope())", id="the line has not run"),
        pytest.param("desk.show('a')", "desk.__name__", id="the call only creates a default"),
        pytest.param("desk.Checker('a')", "desk.__name__", id="the call only fills a cache"),
        pytest.param("desk.add_log('a.log')", "desk.log.error('a')", id="the script handles the records"),
        pytest.param("desk.colorize('red')", "desk.__name__", id="the state holds a stream"),
        pytest.param("import mimetypes; mimetypes.init()", "mimetypes.guess_type('a')", id="nothing is registered"),
    ],
)
def test_there_is_no_error_if_nothing_is_missing(tmp_path, before, call):
    assert run(tmp_path, "desk", before, call) == ""


def test_a_setter_outside_the_guard_comes_from_an_import(tmp_path):
    text = """
        import dask, tasksprint
        dask.config.set(a=1)
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(lambda: dask.config.get("a")).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("1\n", "")


def test_a_setter_below_the_executor_does_not_count(tmp_path):
    assert run(tmp_path, "desk", "desk.show('a')", "desk.__name__", after="desk.resize(30)") == ""


def test_making_the_executor_a_librarys_backend_causes_no_error(tmp_path):
    assert run(tmp_path, "dask", "", "dask.__name__", inside="dask.config.set(scheduler=ex)") == ""


def test_a_library_that_submits_the_calls_has_applied_its_settings(tmp_path):
    inside = "dask.delayed(abs)(1).compute(scheduler=ex)"
    assert run(tmp_path, "dask", "dask.config.set(a=1)", "1", inside=inside) == ""


@pytest.mark.parametrize("line", ["import desk as it; it.tag('a', 1)", "from desk import tag as it; it('a', 1)"])
def test_the_error_has_the_librarys_own_names(tmp_path, line):
    with refused("use of desk.tag does not reach the workers"):
        run(tmp_path, "desk", line, "desk.__name__")


def test_a_registered_class_is_not_imported_until_a_call_needs_it(tmp_path):
    (tmp_path / "lab.py").write_text("class Amount: ...")
    text = """
        import lab, numbers, sys, tasksprint
        numbers.Real.register(lab.Amount)
        def is_real(): import lab; return issubclass(lab.Amount, numbers.Real)
        with tasksprint.Executor(1) as ex:
            print(ex.submit(lambda: numbers and "lab" in vars(sys)["modules"]).result(), ex.submit(is_real).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("False True\n", "")


def test_a_machine_that_sees_none_of_the_files_registers_too(tmp_path):
    for name in ("project", "cluster"):
        (tmp_path / name).mkdir()
    (tmp_path / "project/lab.py").write_text("class Amount: ...")
    text = """
        import lab, numbers, sys, tasksprint
        numbers.Real.register(lab.Amount)
        with tasksprint.Executor(sys.argv[1]) as ex:
            print(ex.submit(lambda: issubclass(lab.Amount, numbers.Real)).result())
    """
    with isolated_cluster(tmp_path / "cluster", clients=1) as cluster:
        done = script(tmp_path / "project", text, cluster.address, **cluster.variables)
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_a_function_whose_variables_are_all_assigned_to_each_other_is_read_to_its_end(tmp_path):
    swaps = "; ".join(f"v{one} = v{other}" for one in range(16) for other in range(16))
    start = " = ".join(f"v{each}" for each in range(16))
    (tmp_path / "site-packages").mkdir()
    library = f"_all = {{}}\nclass keep:\n def __init__(self, value): {start} = _all; {swaps}; v0['a'] = value"
    (tmp_path / "site-packages/mixer.py").write_text(library)
    with refused("use of mixer.keep does not reach the workers"):
        run(tmp_path, "mixer", "mixer.keep(1)", "mixer.__name__")

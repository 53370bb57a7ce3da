"""The settings of libraries arrive, whether they are in our table or the script assigns them through a property."""

import textwrap

import pytest
from tests.cluster.running import script

# For each library in the table, a change and an expression that shows it.
KNOWN = {
    "csv": ("it.register_dialect('a', delimiter=';')", "it.get_dialect('a').delimiter"),
    "dask": ("it.config.set({'a.b': 1}, scheduler='sync')", "it.config.get('a', 0), it.config.get('scheduler', 0)"),
    "gmpy2": ("it.get_context().precision = 99; it.get_context().trap_divzero = True", "repr(it.mpfr(1) / 3)"),
    "jax": ("it.config.update('jax_enable_x64', True)", "str(it.numpy.ones(1).dtype)"),
    "matplotlib": ("it.use('svg'); it.rc('font', size=3)", "it.get_backend(), it.rcParams['font.size']"),
    "mpmath": ("it.mp.dps = 50; it.mp.prec = 200", "it.mp.prec"),
    "numpy": ("it.set_printoptions(precision=1)", "str(it.ones(1) / 3)"),
    "pandas": ("it.options.display.precision = 1", "str(it.Series([1 / 3]))"),
    "scipy.special": ("it.seterr(all='raise')", "it.geterr()"),
    "sklearn": ("it.set_config(transform_output='pandas')", "it.get_config()"),
    "torch": ("it.set_default_dtype(it.float64)", "str(it.ones(1).dtype)"),
    "xarray": ("it.set_options(keep_attrs=True)", "it.get_options()['keep_attrs']"),
}
PACKAGE = """
    import sys, threading, types
    from rack import options
    options.conf.size = 1  # This comes after the import of the module that has the setting.
    class Backend(types.ModuleType):  # As in `torch.backends.cudnn`.
        is_fast = property(lambda self: options.read("is_fast"), lambda self, new: options.write("is_fast", new))
    sys.modules["rack.backend"] = backend = Backend("rack.backend")
    class Local(threading.local):  # As in sympy.
        evaluate = True
    parameters = Local()
"""
OPTIONS = """
    import pathlib
    def _store():
        values = {}
        return values.get, values.__setitem__
    read, write = _store()
    class Item:  # As in astropy.
        def __set_name__(self, kind, name): self.name = name
        def __get__(self, holder, kind): return read(self.name)
        def __set__(self, holder, value): write(self.name, value)
    class Forwarding:  # As in `torch.backends.cuda.matmul`.
        def __getattr__(self, name): return read(name)
        def __setattr__(self, name, value): write(name, value)
    THEMES = {}
    class Conf:
        theme = property(lambda self: read("theme"), lambda self, name: write("theme", THEMES[name] and name))
        size, folder, inner = Item(), Item(), Forwarding()
    conf = Conf()
"""


def compare(folder, lines, call, initializer="None", **variables):
    text = f"""
        import tasksprint
        {lines}
        def look(): return {call}
        with tasksprint.Executor(1, initializer={initializer}) as ex:
            print(ex.submit(look).result(), look(), sep="|", end="")
    """
    done = script(folder, text, **variables)
    assert done.stderr == ""
    return done.stdout.split("|")


@pytest.fixture
def library(tmp_path):
    (package := tmp_path / "site-packages/rack").mkdir(parents=True)
    (package / "__init__.py").write_text(textwrap.dedent(PACKAGE))
    (package / "options.py").write_text(textwrap.dedent(OPTIONS))
    return {"PYTHONPATH": str(package.parent)}


@pytest.mark.parametrize("name", KNOWN)
def test_a_setting_in_the_table_arrives(tmp_path, name):
    pytest.importorskip(name)
    line, call = KNOWN[name]
    in_call, in_script = compare(tmp_path, f"import {name} as it; {line}", call)
    assert in_call == in_script


@pytest.mark.parametrize("name", ["gmpy2", "matplotlib", "mpmath", "numpy"])
def test_the_initializers_setting_stays_if_the_script_imports_the_library_later(tmp_path, name):
    pytest.importorskip(name)
    line, call = KNOWN[name]
    text = f"""
        import tasksprint
        def start(): import {name} as it; {line}
        def look(): import {name} as it; return {call}
        with tasksprint.Executor(1, initializer=start) as ex:
            first = ex.submit(look).result()
            print(look() != first == ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_the_scripts_own_change_after_a_later_import_replaces_the_workers(tmp_path):
    text = """
        import tasksprint
        def start(): import numpy; numpy.set_printoptions(precision=1, threshold=5)
        def look(): import numpy; return [numpy.get_printoptions()[name] for name in ("precision", "threshold")]
        with tasksprint.Executor(1, initializer=start) as ex:
            ex.submit(look).result()
            import numpy; numpy.set_printoptions(precision=3)
            print(ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("[3, 5]\n", "")


def test_the_color_codes_that_seaborn_redefines_arrive(tmp_path):
    pytest.importorskip("matplotlib")
    lines = "import matplotlib; matplotlib.colors.get_named_colors_mapping().update(b='#123456')"
    assert compare(tmp_path, lines, "matplotlib.colors.to_hex('b')") == ["#123456"] * 2


def test_a_backend_that_needs_a_display_or_a_notebook_stays_in_the_script(tmp_path):
    pytest.importorskip("matplotlib")
    lines = "import matplotlib; matplotlib.use('module://inline')"
    assert compare(tmp_path, lines, "matplotlib.get_backend()", MPLBACKEND="agg") == ["agg", "module://inline"]


def test_an_actor_keeps_its_precision_of_gmpy2(tmp_path):
    pytest.importorskip("gmpy2")
    text = """
        import gmpy2, tasksprint
        class Solver:
            def third(self): gmpy2.get_context().precision = 99; return (gmpy2.mpfr(1) / 3).precision
        with tasksprint.Executor(1) as ex:
            print(ex.actor(Solver).third().result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("99\n", "")


@pytest.mark.parametrize(
    ("lines", "call", "expected"),
    [
        ("import rack; rack.options.conf.size = 2", "rack.options.conf.size", "2"),
        ("from rack.options import conf; conf.size = 2; conf.size += 1", "conf.size", "3"),
        ("import rack; rack.options.conf.inner.depth = 2", "rack.options.conf.inner.depth", "2"),
        ("import rack; rack.backend.is_fast = True", "rack.backend.is_fast", "True"),
        ("import rack.backend as backend; backend.is_fast = True", "backend.is_fast", "True"),
        ("import rack; rack.parameters.evaluate = False", "rack.parameters.evaluate", "False"),
        ("from rack.options import *; conf.folder = pathlib.Path('a')", "conf.folder.name", "a"),
        ("from rack.options import *; THEMES['a'] = 1; conf.theme = 'a'", "conf.theme", "a"),
        ("import decimal; decimal.DefaultContext.prec = 5", "decimal.Context().prec", "5"),
        ("import lab; lab.configure()", "lab.size()", "4"),
        ("import lab, rack; rack.options.conf.size = 2", "lab.size()", "2"),
        ("import rack; rack.options.conf.size = 2; import lab", "lab.size()", "3"),
    ],
)
def test_an_assignment_through_a_librarys_code_arrives(tmp_path, library, lines, call, expected):
    lab = "from rack.options import conf\nconf.size = 3\ndef configure(): conf.size = 4\ndef size(): return conf.size"
    (tmp_path / "lab.py").write_text(lab)
    assert compare(tmp_path, lines, call, **library) == [expected] * 2


def test_the_initializers_assignment_stays_after_a_later_import(tmp_path, library):
    (tmp_path / "lab.py").write_text("import rack")
    lines = "from rack.options import conf; conf.size = 2\n        def start(): conf.size = 5"
    assert compare(tmp_path, lines, "__import__('lab') and conf.size", "start", **library) == ["5", "2"]


def test_the_initializers_assignment_stays_if_the_script_imports_the_library_later(tmp_path, library):
    text = """
        import tasksprint
        def start(): import rack; rack.options.conf.size = 5
        def look(): import rack; return rack.options.conf.size
        with tasksprint.Executor(1, initializer=start) as ex:
            print(ex.submit(look).result())
            import rack; rack.options.conf.size = 2
            print(ex.submit(look).result())
    """
    done = script(tmp_path, text, **library)
    assert (done.stdout, done.stderr) == ("5\n5\n", "")

"""What a module computes in its import is the same in a worker, although the script's state has changed since."""

import pytest
from tests.cluster.running import script


@pytest.mark.parametrize(
    ("query", "before", "after"),
    [
        ("logging.getLogger().level", "", "logging.basicConfig(level=15)"),
        ("locale.setlocale(locale.LC_NUMERIC)", "", "locale.setlocale(locale.LC_NUMERIC, 'C.UTF-8')"),
        ("str(decimal.Decimal(1) / 3)", "decimal.getcontext().prec = 40", "decimal.getcontext().prec = 50"),
        # The lock makes this a question about the machine, and the digits make it look like a time.
        ("_thread.allocate_lock() and str(decimal.Decimal(1) / 3)", "", "decimal.getcontext().prec = 50"),
        ("csv.list_dialects()[-1]", "csv.register_dialect('first')", "csv.register_dialect('second')"),
    ],
)
def test_a_modules_constant_does_not_follow_a_setting_that_the_script_changes_later(tmp_path, query, before, after):
    imports = "import _thread, csv, decimal, locale, logging"
    (tmp_path / "lab.py").write_text(f"{imports}\nVALUE = {query}\ndef look(): return VALUE")
    text = f"""
        {imports}, tasksprint
        {before}
        import lab
        {after}
        with tasksprint.Cluster.local(clients=1, slots=1) as cluster:
            for workers in (1, cluster):
                with tasksprint.Executor(workers) as ex:
                    print(ex.submit(lab.look).result() == lab.look() != ({query}))
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("True\nTrue\n", "")


def test_a_modules_constants_do_not_follow_a_global_that_the_script_changes_again(tmp_path):
    (tmp_path / "config.py").write_text(
        "import os\nSIZE, OWNER = 1, os.getpid()\nMIXED = {'size': 1, 'id': os.getpid()}"
    )
    (tmp_path / "lab.py").write_text(
        "import config, os\nAREA = config.SIZE * config.MIXED['size']\nNAME = f'run number {config.SIZE}'\n"
        "def look(): return AREA, NAME, config.SIZE, config.OWNER == os.getpid()"
    )
    text = """
        import config, tasksprint
        config.SIZE = config.MIXED['size'] = 2
        str(config.OWNER)
        import lab
        config.SIZE = config.MIXED['size'] = 3
        with tasksprint.Executor(1) as ex: print(*ex.submit(lab.look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("4 run number 2 3 True\n", "")


@pytest.mark.parametrize("line", ["random.seed(1)", "def fix(number): random.seed(number)\nfix(1)"])
def test_a_module_has_the_scripts_draws_if_it_is_imported_after_a_seed(tmp_path, line):
    (tmp_path / "inner.py").write_text("import random\nDRAWN = random.random()")
    (tmp_path / "lab.py").write_text(
        "import inner, random\nDRAWN = random.random()\ndef look(): return inner.DRAWN, DRAWN"
    )
    call = "with tasksprint.Executor(1) as ex: print(ex.submit(lab.look).result() == lab.look())"
    done = script(tmp_path, f"import random, tasksprint\n{line}\nimport lab\n{call}")
    assert (done.stdout, done.stderr) == ("True\n", "")

"""A worker's connection has the settings of the script's, through an import if need be, or the call raises."""

import sqlite3
from contextlib import closing

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

# Each place has the module, the script's first lines, and the expression for the connection.
PLACES = {
    "script": ("", "link = CONNECT", "link"),
    "object": ("", "class Store:\n def __init__(self): self.link = CONNECT\nstore = Store()", "store.link"),
    "class": ("", "class Store: link = CONNECT", "Store.link"),
    "module": ("link = CONNECT", "import lab", "lab.link"),
    "imported name": ("link = CONNECT", "from lab import link", "link"),
}
# Each setting comes with a query whose result is 1 only with it, and a text of the error.
LIKE = "LINK.execute('PRAGMA case_sensitive_like = ON')", "'a' NOT LIKE 'A'", "PRAGMA case_sensitive_like = 1"
SETTINGS = {
    "pragma": LIKE,
    "computed pragma": (
        "for each in ['foreign_keys']: LINK.cursor().execute(f'pragma {each} = 1')",
        "foreign_keys FROM pragma_foreign_keys",
        "PRAGMA foreign_keys = 1",
    ),
    "function": ("LINK.create_function('abs', 1, lambda _: 1)", "abs(5)", "function 'abs'"),
    "collation": ("LINK.create_collation('same', lambda *_: 0)", "'a' = 'b' COLLATE same", "collation 'same'"),
    "authorizer": ("LINK.set_authorizer(lambda it, *_: 2 * (it == 20))", "n IS NULL FROM t", "set_authorizer()"),
}
TEXT = """
import {driver}, tasksprint
{start}
{top}
def start(): {initializer}
def look():
    {call}
    return int(LINK.execute("SELECT {query}").fetchone()[0])
if __name__ == "__main__":
    {guarded}
    with tasksprint.Executor(1, initializer={given}) as ex:
        print(ex.submit(look).result())
"""


def run(folder, place, query, *, driver="sqlite3", top="", guarded="pass", call="pass", initializer=""):
    with closing(sqlite3.connect(folder / "db")) as link:
        link.execute("CREATE TABLE IF NOT EXISTS t AS SELECT 5 AS n")
    module, start, link = PLACES[place]
    connect = "sqlite3.connect('db')" if driver == "sqlite3" else f"{driver}.connect()"
    (folder / "lab.py").write_text(f"import {driver}\n{module.replace('CONNECT', connect)}")
    parts = {"top": top, "guarded": guarded, "call": call, "initializer": initializer or "pass"}
    text = TEXT.format(driver=driver, start=start, query=query, given="start" if initializer else None, **parts)
    done = script(folder, text.replace("CONNECT", connect).replace("LINK", link))
    assert (done.stdout, done.stderr) == ("1\n", "")


CASES = [*((place, "pragma") for place in PLACES), *(("module", name) for name in SETTINGS if name != "pragma")]


@pytest.mark.parametrize(("place", "setting"), [*CASES, ("script", "function")])
def test_a_setting_arrives_from_the_top_level_and_is_an_error_under_the_guard(tmp_path, place, setting):
    line, query, text = SETTINGS[setting]
    run(tmp_path, place, query, top=line)
    with refused("link is not the same in the workers", text, "initializer"):
        run(tmp_path, place, query, guarded=line)


@pytest.mark.parametrize("place", ["script", "module"])
@pytest.mark.parametrize("remedy", ["initializer", "call"])
def test_the_initializer_or_the_call_may_repeat_it(tmp_path, place, remedy):
    run(tmp_path, place, LIKE[1], guarded=LIKE[0], **{remedy: LIKE[0]})


@pytest.mark.parametrize("place", ["script", "module"])
def test_queries_inserts_and_tuning_do_not_count(tmp_path, place):
    lines = (
        "LINK.executescript('PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; PRAGMA cache_size = 9')",
        "LINK.execute('PRAGMA table_info(t)'); LINK.execute('INSERT INTO t VALUES (1)')",
        "LINK.execute('UPDATE t SET n = 1'); LINK.commit(); sqlite3.connect('db').execute('PRAGMA query_only = 1')",
    )
    run(tmp_path, place, "max(n) FROM t", guarded="; ".join(lines), initializer="LINK.execute('PRAGMA query_only = 1')")


def test_a_connection_with_a_trace_callback_is_compared_by_the_scripts_code(tmp_path):
    with refused("link is not the same in the workers", "'PRAGMA case_sensitive_like = ON' in line"):
        run(tmp_path, "script", LIKE[1], guarded=f"{LIKE[0]}; LINK.set_trace_callback(print)")


@pytest.mark.parametrize("place", ["script", "module"])
def test_the_settings_of_another_database_count_too(tmp_path, place):
    pytest.importorskip("duckdb")
    line, options = "LINK.execute(f'SET integer_division = {True}')", {"query": "3 / 2 = 1", "driver": "duckdb"}
    run(tmp_path, place, top=line, guarded="LINK.execute('SET threads = 1'); LINK.sql('SELECT 1')", **options)
    with refused("link is not the same in the workers", "'SET integer_division =' in line"):
        run(tmp_path, place, guarded=line, **options)
    run(tmp_path, place, guarded=line, initializer=line, **options)

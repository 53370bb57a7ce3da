"""Programs with SQLAlchemy give the results of a process pool, also on a client that lacks their files."""

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script
from tests.mirror.refusals import refused

pytest.importorskip("sqlalchemy")

MODELS = """
import enum
from sqlalchemy import Column, Enum, ForeignKey, Integer, QueuePool, Table, create_engine, event, select
from sqlalchemy.orm import DeclarativeBase, relationship, sessionmaker
class Colour(enum.Enum): RED = 1
class Base(DeclarativeBase): pass
class Keyed: id = Column(Integer, primary_key=True)
class Owner(Keyed, Base): __tablename__ = "owner"
link = Table("link", Base.metadata, Column("owner", ForeignKey("owner.id")), Column("pet", ForeignKey("pet.id")))
class Pet(Keyed, Base):
    __tablename__, colour, owners = "pet", Column(Enum(Colour)), relationship(Owner, link, backref="pets")
engine = create_engine("sqlite://", poolclass=QueuePool)
Session = sessionmaker(engine)
"""
COUNT = """
def count():
    Base.metadata.create_all(engine)
    with Session() as session:
        session.add(Pet(colour=Colour.RED, owners=[Owner()]))
        return session.query(Owner).join(Owner.pets).count()
"""
SCRIPT = """
import concurrent.futures, multiprocessing, sys, tasksprint
def prepare(): pass
{definitions}
if __name__ == "__main__":
    {guarded}
    if sys.argv[1] == "fork":
        pool = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork"), prepare)
    else:
        pool = tasksprint.Executor(1 if sys.argv[1] == "local" else sys.argv[1], initializer=prepare)
    with pool:
        print([pool.submit(each).result() for each in [{calls}]])
"""
IMPORT = "from models import *\n"
WEAK = "import weakref\nSTATE = [weakref.WeakKeyDictionary({int: 1})]"  # Its copy has placeholders as keys.
PROGRAMS = {  # The definitions, the guarded code and the calls.
    "mixin": (MODELS + "def make(): return Owner(id=1).id", "Pet()", "make"),
    "association table": (MODELS + "def join(): return str(select(Pet.id).join(link))", "Pet()", "join, join"),
    "disposed engine": (MODELS + COUNT, "count(), engine.dispose()", "count, count"),
    "weak cache": (WEAK + MODELS + "def make(): return Owner(id=len(STATE)).id", "pass", "make"),
    "backref": (IMPORT + "def make(): return Owner().pets == []", "Pet()", "make"),
    "enum first": (IMPORT + COUNT + "def name(): return Colour.RED.name", "count()", "name, count"),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("orm"), clients=1) as cluster:
        yield cluster


def run(folder, program, where, **variables):
    (folder / "models.py").write_text(MODELS)
    definitions, guarded, calls = program
    return script(folder, SCRIPT.format(definitions=definitions, guarded=guarded, calls=calls), where, **variables)


@pytest.mark.parametrize("program", PROGRAMS.values(), ids=list(PROGRAMS))
def test_a_program_has_the_result_of_fork_and_no_warning(tmp_path, cluster, program):
    expected = run(tmp_path, program, "fork").stdout
    for done in run(tmp_path, program, "local"), run(tmp_path, program, cluster.address, **cluster.variables):
        assert (done.stdout, done.stderr) == (expected, "")


def test_a_global_is_pickled_again_if_a_dict_in_it_has_changed_meanwhile(tmp_path):
    text = """
        import sqlite3, tasksprint
        class Collected:  # It acts like the garbage collector on a weak dictionary.
            def __reduce__(self):
                STATE.pop("gone", None)
                return Collected, ()
        STATE = {"link": sqlite3.connect(":memory:"), "first": Collected(), "gone": 1, "size": 2}
        with tasksprint.Executor(1) as ex:
            print(ex.submit(lambda: STATE["size"]).result())
    """
    assert script(tmp_path, text).stdout == "2\n"


@pytest.mark.parametrize("target", ["Pet, 'before_insert'", "engine, 'connect'"])
def test_a_listener_on_a_modules_object_comes_from_the_import(tmp_path, target):
    listener = f"@event.listens_for({target})\ndef refuse(*arguments): raise ValueError('refused')"
    with refused("ValueError: refused"):
        run(tmp_path, (IMPORT + COUNT + listener, "pass", "count"), "local")


def test_an_indirect_change_to_a_table_is_an_error(tmp_path):
    look = "def look(): return Pet.__name__, link.c.keys()"
    with refused("a copy of 'link' would be incomplete"):
        run(tmp_path, (MODELS + look, "for it in [link]: it.append_column(Column('age'))", "look"), "local")


ENGINE = MODELS.replace('"sqlite://", poolclass=QueuePool', '"sqlite:///pets.db"')
READ = """
def by_session():
    with Session() as session:
        return session.query(Owner).count()
def by_engine():
    with engine.connect() as link:
        return link.execute(select(Owner.id)).all(), link.exec_driver_sql("pragma foreign_keys").scalar()
"""
FILL = (
    "Base.metadata.drop_all(engine); Base.metadata.create_all(engine)\n"
    "    with Session.begin() as session: session.add(Owner())"
)


LISTEN = "event.listen(engine, 'connect', lambda link, _: link.execute('pragma foreign_keys=1'))"


@pytest.mark.parametrize(("top", "calls"), [("", "by_engine, by_session"), ("", "by_session"), (LISTEN, "by_engine")])
def test_the_guarded_code_may_use_a_global_engine(tmp_path, cluster, top, calls):
    test_a_program_has_the_result_of_fork_and_no_warning(tmp_path, cluster, (ENGINE + top + READ, FILL, calls))


@pytest.mark.parametrize("call", ["by_engine", "by_session"])
@pytest.mark.parametrize(
    ("guarded", "lacking"),
    [
        (f"{LISTEN}; {FILL}", "for 'connect'"),
        (f"{FILL}\n    with engine.connect() as link: link.exec_driver_sql('pragma foreign_keys=1')", "foreign_keys=1"),
    ],
    ids=["listener", "pragma"],
)
def test_the_guarded_code_may_not_configure_its_connections(tmp_path, guarded, lacking, call):
    with refused("lacks the script's", lacking):
        run(tmp_path, (ENGINE + READ, guarded, call), "local")


POOLS = ["SingletonThreadPool", "StaticPool", "QueuePool"]
ADD = "with Session.begin() as session: session.add(Owner())"


def in_memory(pool):
    models = MODELS.replace("poolclass=QueuePool", f"poolclass=__import__('sqlalchemy').{pool}")
    return f"{models}Base.metadata.create_all(engine)\n{ADD}{READ}"


@pytest.mark.parametrize("pool", POOLS)
@pytest.mark.parametrize("call", ["by_engine", "by_session"])
def test_rows_that_the_guarded_code_adds_to_a_database_in_memory_are_an_error(tmp_path, pool, call):
    with refused("not in the state that it has in the script"):
        run(tmp_path, (in_memory(pool), ADD, call), "local")


@pytest.mark.parametrize("pool", POOLS)
def test_the_guarded_code_may_read_a_database_in_memory(tmp_path, cluster, pool):
    program = in_memory(pool), "by_session()", "by_engine, by_session"
    test_a_program_has_the_result_of_fork_and_no_warning(tmp_path, cluster, program)


def in_module(folder, source):
    (folder / "store.py").write_text(source)
    return "from store import *"


@pytest.mark.parametrize("pool", POOLS)
@pytest.mark.parametrize("call", ["by_engine", "by_session"])
def test_a_modules_database_in_memory_may_be_read_but_not_changed(tmp_path, cluster, pool, call):
    definitions = in_module(tmp_path, in_memory(pool))
    test_a_program_has_the_result_of_fork_and_no_warning(tmp_path, cluster, (definitions, f"{call}()", call))
    with refused("store.", "a database in memory, and the script's has other rows"):
        run(tmp_path, (definitions, ADD, call), "local")


LINK = "sqlalchemy.create_engine('sqlite://', poolclass=sqlalchemy.QueuePool)"
MANY = "with recursive c(a) as (select 1 union all select a + 1 from c limit 20000) select a from c"
HOLDERS = {  # The only global, what it makes of a statement, and the table's first rows.
    "cursor": ("sqlite3.connect(':memory:').cursor()", "str", "select 1"),
    "connection": (f"{LINK}.connect()", "sqlalchemy.text", "select 1"),
    "session": (f"sqlalchemy.orm.Session({LINK})", "sqlalchemy.text", "select 1"),
    "more rows than are compared": ("sqlite3.connect(':memory:')", "str", MANY),
}


@pytest.mark.parametrize(("holder", "prepare", "rows"), HOLDERS.values(), ids=list(HOLDERS))
def test_changed_rows_are_an_error_whatever_holds_the_database(tmp_path, holder, prepare, rows):
    source = f"import sqlalchemy.orm, sqlite3\nDB = {holder}\ndef ask(text): return DB.execute({prepare}(text))\n"
    source += f"ask('create table t as {rows}')\ndef count(): return [*ask('select count(*) > 0 from t')][0][0]"
    assert run(tmp_path, (in_module(tmp_path, source), "count()", "count"), "local").stdout == "[1]\n"
    with refused("store.DB", "has other rows"):
        run(tmp_path, (in_module(tmp_path, source), "ask('insert into t values (2)')", "count"), "local")

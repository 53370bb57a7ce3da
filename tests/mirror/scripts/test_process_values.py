"""The values of a module that differ in each process are the script's, as after `fork`, and agree with each other."""

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

IMPORTS = "import dataclasses, functools, itertools, os, random, sqlite3, struct, time, uuid, weakref\n"
SCRIPT = """
    import lab, tasksprint
    {line}
    with tasksprint.Executor(1) as ex:
        assert (found := ex.submit(lab.look).result()) == lab.look(), found
"""
PRODUCTS = """
@dataclasses.dataclass
class Product:
    price: int
    key: object = dataclasses.field(default_factory=lambda: {key})
ALL = [Product(1), Product(2)]
BY_KEY = {{each.key: each for each in ALL}}
def look(): return [BY_KEY[each.key].price for each in ALL], len(BY_KEY)
"""
HASHED = """
class Key:
    def __init__(self, text): self.text, self.number = text, hash(text)
    def __eq__(self, other): return self.text == other.text
    def __hash__(self):
        return self.number
A = Key("a")
def look(): return A in {Key("a")}
"""
APPENDED = """
def shard(text): return hash(text) % 4
ALL = [[], [], [], []]
for text in map(str, range(50)): ALL[shard(text)].append(text)
"""
BLOOM = """
class Filter:
    def __init__(self): self.bits = [0] * 999
    def add(self, text): self.bits[hash(text) % 999] = 1
    def __contains__(self, text): return self.bits[hash(text) % 999]
ALL = Filter()
for text in "abc": ALL.add(text)
def look(): return [it in ALL for it in "abc"]
"""
RAISE_PRICES = "for each in lab.BY_KEY.values(): each.price += 1"
AGREEING = {
    "text as a key": (PRODUCTS.format(key="uuid.uuid4().hex"), RAISE_PRICES),
    "object as a key": (PRODUCTS.format(key="uuid.uuid4()"), RAISE_PRICES),
    "number as a key": (PRODUCTS.format(key="uuid.uuid4().int"), RAISE_PRICES),
    "imported dict": (PRODUCTS.format(key="uuid.uuid4().int"), "from lab import ALL, BY_KEY"),
    "copies of a key": (
        "ADMIN = uuid.uuid4().hex; ROLES = {ADMIN: 0}; ROWS = [(ADMIN, [])]\nURL = '/' + ADMIN\n"
        "def look(user=ADMIN):\n ROLES[user] += 1\n return ROLES[ROWS[0][0]], ROLES[URL[1:]]",
        "",
    ),
    "length": ("X = [it for it in range(900) if random.random() < 0.5]\nN = len(X)\ndef look(): return N - len(X)", ""),
    "dice": ("X = [random.randint(1, 6) for _ in range(60)]\nSUM = sum(X)\ndef look(): return SUM - sum(X)", ""),
    "text": ("X = random.choices('ab', k=60)\nTEXT = ' '.join(X)\ndef look(): return TEXT.split() == X", ""),
    "text as the origin": (
        "DNA = ''.join(random.choices('ACGT', k=99))\nRAW = bytearray(DNA.encode())\n"
        "def look(): return RAW.decode() == DNA",
        "",
    ),
    "text in an object": (
        "class Song:\n def __init__(self): self.notes = bytearray(random.randbytes(9)); self.text = self.notes.hex()\n"
        "S = Song()\ndef look(): return S.notes.hex() == S.text",
        "",
    ),
    "text of a key": ("KEY = bytearray(os.urandom(9))\nHEX = KEY.hex()\ndef look(): return KEY.hex() == HEX", ""),
    "ids in an array": (
        "import numpy\nIDS = [uuid.uuid4().hex for _ in range(3)]\nALL = numpy.array(IDS)\n"
        "def look(): return list(ALL) == IDS",
        "range(len(lab.IDS))",
    ),
    "ids beside flags": (
        "ALL = [dict(id=uuid.uuid4().hex, on=random.random() < 0.5) for _ in range(60)]\n"
        "ON = [it['id'] for it in ALL if it['on']]\ndef look(): return ON == [it['id'] for it in ALL if it['on']]",
        "",
    ),
    "inverse": (
        "CODE = random.sample(range(40), 40)\ndef invert(): return {it: at for at, it in enumerate(CODE)}\n"
        "BACK = invert()\ndef look(): return [BACK[it] for it in CODE]",
        "",
    ),
    "keys of two kinds": (
        "A = uuid.uuid4(); B, C, D = {str(A): 1}, {A.int: 2}, {(A, 1): 3}\n"
        "def look(): return B[str(A)], C[A.int], D[A, 1]",
        "",
    ),
    "small dicts": (
        "ALL = [{random.randint(1, 2): 0} for _ in range(40)]\nKEYS = [[*it] for it in ALL]\n"
        "def look(): return KEYS == [[*it] for it in ALL]",
        "",
    ),
    "key from a method": (
        "class Tracer:\n def __init__(self): self.spans = {}; self.root = self.add()\n"
        " def add(self): key = uuid.uuid4().hex; self.spans[key] = 1; return key\n"
        "T = Tracer()\ndef look(): return T.spans[T.root], len(T.spans)",
        "lab.T.add()",
    ),
    "two dicts": (
        "A = uuid.uuid4().hex; B = {A: 1, 'b': 2}\nC = {A: 3}\ndef look(): return B[A], C[A], [*B.values()]",
        "lab.C",
    ),
    "name in a key": ("A = uuid.uuid4().hex; B = {(A, 1): 2}\ndef look(): return B[A, 1]", ""),
    "name in a partial": ("A = uuid.uuid4().hex\nB = functools.partial(str, A)\ndef look(): return B() == A", ""),
    "counter": ("START = time.time_ns()\nIDS = itertools.count(START)\ndef look(): return next(IDS) - START", ""),
    "member of a set": ("TOKEN = uuid.uuid4().hex; VALID = {TOKEN}\ndef look(): return TOKEN in VALID", ""),
    "process id": ("PID = os.getpid(); COUNTS = {PID: 0}\ndef look(): return COUNTS[PID], len(COUNTS)", ""),
    "seed": (
        "from random import randrange\nSEED = randrange(1 << 30)\nDICE = random.Random(SEED)\n"
        "def look(): return DICE.getstate() == random.Random(SEED).getstate()",
        "",
    ),
    "data from a seed": (
        "SEED = time.time_ns()\nDICE = random.Random(SEED)\nX = [DICE.random() for _ in range(3)]\n"
        "def look(): return X[0] == random.Random(SEED).random()",
        "",
    ),
    "paths in a directory": (
        "import tempfile\nclass Place:\n def __init__(self): self.top = self.make(); self.files = [self.top + '/a']\n"
        " def make(self): return tempfile.mkdtemp(dir=os.getcwd())\n"
        "X = Place()\ndef look(): return X.files == [X.top + '/a']",
        "",
    ),
    "started generator": ("STEPS = (it for it in range(9)); next(STEPS)\ndef look(): return next(STEPS)", ""),
    "large setting": ("LIMIT = 1 << 40\ndef look(): return LIMIT", "exec('lab.LIMIT *= 2')"),
    "derived": (
        "NOW = time.time(); LATE = NOW > float(os.environ.get('AFTER', 'inf'))\n"
        "def look(): return LATE == (NOW > float(os.environ['AFTER']))",
        "import os, time; os.environ['AFTER'] = str(time.time())",
    ),
}
HASHING = {
    "address": (
        "A = []; NAMES = {id(A): 'a', 1: 'b'}\ndef look(): return NAMES[id(A)], len(NAMES)",
        "lab.NAMES[2]=0",
    ),
    "list of addresses": ("A = []; ALL = [id(A), []]\ndef look(): return ALL[0] == id(A)", ""),
    "set of addresses": ("A = []; PURE = {id(A)}\ndef look(): return id(A) in PURE", ""),
    "hash": ("NUMBER = hash('a')\ndef look(): return NUMBER == hash('a')", ""),
    "bucket": (
        "ALL = {it: hash(it) % 999 for it in 'ab'}\nA = hash('a') % 999\n"
        "def look(): return A == ALL['a'] == hash('a') % 999",
        "",
    ),
    "bucket as a key": (
        "ALL = {hash(it): 'b' for it in 'a'}\ndef look(): return ALL[hash('a')]",
        "",
    ),
    "shards": (
        "WORDS = [*map(str, range(50))]\nALL = [[it for it in WORDS if hash(it) % 4 == at] for at in range(4)]\n"
        "def look(): return all(it in ALL[hash(it) % 4] for it in WORDS)",
        "",
    ),
    "appended shards": (APPENDED + "def look(): return all(it in ALL[shard(it)] for it in map(str, range(50)))", ""),
    "long table": (
        "ALL = {it: hash(str(it)) % 9 for it in range(2_001)}\n"
        "def look(): return all(hash(str(it)) % 9 == at for it, at in ALL.items())",
        "",
    ),
    "packed hashes": (
        "ALL = b''.join(struct.pack('q', hash(str(it))) for it in range(2_000))\n"
        "def look(): return ALL.startswith(struct.pack('q', hash('0')))",
        "",
    ),
    "sorted by hash": (
        "ALL = [*map(str, range(30))]\nALL.sort(key=hash)\ndef look(): return ALL == sorted(ALL, key=hash)",
        "",
    ),
    "filter": (BLOOM, ""),
    "registry by hash": (
        "ALL = {}\ndef named(name):\n ALL[hash(name) % 99_999_999] = name\n return lambda it: it\n"
        "@named('a')\ndef look(): return ALL[hash('a') % 99_999_999]",
        "",
    ),
    "buckets by another name": (
        "from builtins import hash as mix\nALL = [it % 999 for it in map(mix, 'ab')]\n"
        "def look(): return ALL[0] == hash('a') % 999",
        "",
    ),
    "stored hash": (HASHED, ""),
}


def run(tmp_path, module, line):
    (tmp_path / "lab.py").write_text(IMPORTS + module)
    return script(tmp_path, SCRIPT.format(line=line))


@pytest.mark.parametrize("name", AGREEING)
def test_related_values_agree(tmp_path, name):
    assert run(tmp_path, *AGREEING[name]).stderr == ""


@pytest.mark.parametrize("name", HASHING)
def test_data_that_depends_on_a_hash_or_an_address_is_an_error(tmp_path, name):
    with refused("may depend on `hash` or `id`"):
        run(tmp_path, *HASHING[name])


def test_a_class_attribute_named_id_is_no_address(tmp_path):
    module = "class Row:\n id = 1\n key = id\nPID = os.getpid()\ndef look(): return PID"
    assert run(tmp_path, module, "").stderr == ""


def test_a_memo_that_cannot_be_sent_is_an_error(tmp_path):
    module = "KEPT = {}\ndef look(): return KEPT.setdefault('b', struct.Struct('b')).size"
    with refused("lab.KEPT['b'] is not the same"):
        run(tmp_path, module, "lab.look()")


def test_a_generator_that_only_the_script_has_started_is_an_error(tmp_path):
    module = "STEPS = (it for it in range(9))\ndef look(): return next(STEPS) < 9"
    with refused("lab.STEPS is not the same"):
        run(tmp_path, module, "lab.look()")


def test_a_large_memo_arrives(tmp_path):
    module = "KEPT = {}\ndef look(n=1):\n if n not in KEPT: KEPT[n] = bytes(2_000 + n)\n return KEPT[n]"
    assert run(tmp_path, module, "[*map(lab.look, range(2_500))]").stderr == ""


def test_values_agree_across_modules(tmp_path):
    (tmp_path / "keys.py").write_text("import os, uuid\nPID = os.getpid()\nADMIN = uuid.uuid4().hex")
    module = """import keys
from keys import PID, ADMIN as FIRST
ROLES = {keys.ADMIN: 0}
def look(): return ROLES[FIRST], ROLES[keys.ADMIN], PID, keys.PID"""
    assert run(tmp_path, module, "").stderr == ""


def test_a_bucket_from_another_modules_function_is_an_error_too(tmp_path):
    (tmp_path / "shards.py").write_text("def shard(text): return hash(text)")
    module = "import shards\nA = shards.shard('a')\ndef look(): return A == shards.shard('a')"
    with refused("lab.A is not the same"):
        run(tmp_path, module, "")


@pytest.mark.parametrize("line", ["lab.LOG.lines.append(1)", "lab.LOG.add(1)", "print(lab.LOG.add(1))"])
def test_a_change_of_the_script_arrives_with_the_process_id_beside_it(tmp_path, line):
    module = """class Log:
    def __init__(self): self.pid, self.lines = os.getpid(), []
    def add(self, line): self.lines.append(line)
LOG = Log()
def look(): return LOG.lines, LOG.pid"""
    assert run(tmp_path, module, f"{line}; (lambda: lab.LOG)").stderr == ""


def test_a_random_value_that_the_script_replaces_through_a_nonlocal_arrives(tmp_path):
    module = """def make():
    rate, pid = random.random(), os.getpid()
    def get(): return rate, pid
    def put(new):
        nonlocal rate
        rate = new
    return get, put
read, change = make()
def look(): return read()"""
    assert run(tmp_path, module, "lab.change(2 / 7)").stderr == ""


def test_a_change_of_random_data_through_a_variable_arrives(tmp_path):
    module = "ROWS = [[random.random()]]\ndef halve(at):\n for row in ROWS: row[at] /= 2\ndef look(): return ROWS"
    assert run(tmp_path, module, "lab.halve(0)").stderr == ""


def test_large_random_data_arrives(tmp_path):
    module = "X = bytearray(os.urandom(4 << 20))\nHEAD = X[:9]\ndef look(): return HEAD, X[-9:]"
    assert run(tmp_path, module, "").stderr == ""


@pytest.mark.parametrize("line", ["lab.clear(lab.MODEL)", "lab.reset()", "list(map(lab.zero, [0]))"])
def test_random_data_beside_a_unique_name_arrives_if_the_script_may_have_changed_it(tmp_path, line):
    module = f"""MODEL = {{"name": uuid.uuid4().hex, "weights": bytearray(os.urandom(9))}}
def clear(model): model["weights"].clear()
def reset(): clear(MODEL)
{"def zero(_): MODEL['weights'].clear()" * ("zero" in line)}
def look(): return MODEL["weights"]"""
    assert run(tmp_path, module, line).stderr == ""


def test_a_hidden_change_of_a_setting_beside_a_unique_name_arrives(tmp_path):
    module = """CONFIG = {"run": uuid.uuid4().hex, "rate": 1, "paths": ["a"]}
def merge(into, key): into[key] = 2; list.append(into["paths"], key)
def load(): merge(CONFIG, "RATE".lower())
STEPS = [load]
def look(): return [*CONFIG.values()][1:]"""
    (tmp_path / "lab.py").write_text(IMPORTS + module)
    text = """
        import lab, tasksprint
        lab.STEPS[0]()
        with tasksprint.Executor(1) as ex:
            print(ex.submit(lab.look).result())
    """
    assert script(tmp_path, text).stdout == "[2, ['a', 'rate']]\n"


NUMBERED = """def number({}):
    {}
    return {{it: at for at, it in enumerate(set(map(str, range(30))))}}
ALL = number()
class Pairs:
    def __iter__(self): return iter(sorted(ALL.items()))
X = Pairs()"""
COMMON = {
    "array": "import numpy\nX = numpy.random.rand(9)",
    "appended numbers": "X = []\nfor _ in range(9): X.append(random.random())",
    "table": "from random import getrandbits\nKEYS = {(it, 0): getrandbits(30) for it in range(9)}\n"
    "X = (*KEYS.values(),)",
    "labelled paths": "ALL = [{'path': f'{os.getcwd()}/{it}.png', 'label': it} for it in range(40)]\n"
    "random.shuffle(ALL)\nX = [(it['path'], it['label']) for it in ALL[:9]]",
    "shuffled texts": "X = [f'file {it}.txt' for it in range(20)]\nrandom.shuffle(X)\nFIRST = X[0]",
    "shuffled paths": "X = [f'{os.getcwd()}/{it}' for it in range(900)]\nrandom.Random().shuffle(X)\nTEST = X[:9]",
    "shuffled in a function": "def load():\n all = [{'a': f'record {it}'} for it in range(40)]\n"
    " random.shuffle(all)\n return all\nALL = load()\nX = bytearray(str(ALL).encode())",
    "shuffled records": "X = [{'a': f'record {it}'} for it in range(20)]\nrandom.Random().shuffle(X)",
    "sorted by chance": "X = [{'a': f'record {it}'} for it in range(20)]\nX.sort(key=lambda _: uuid.uuid4())",
    "sampled by a library": "import pandas\nROOT = os.getcwd()\n"
    "X = pandas.Series([f'{ROOT} {it}' for it in range(900)]).sample(5).tolist()",
    "numbers from a library": "import statistics\nX = statistics.NormalDist().samples(5)",
    "table by name": "from random import random\nALL = {it: random() for it in 'abc'}\nX = (*ALL.values(),)",
    "imported function": "from random import choices, randrange\nX = randrange(1 << 60), ''.join(choices('ab', k=60))",
    "sample with a checksum": "import hashlib, statistics\nX = statistics.NormalDist().samples(5)\n"
    "NAME = hashlib.md5(str(X).encode()).hexdigest()",
    "variable named hash": NUMBERED.format("hash=len", "hash('a')"),
    "variable named like a query": "from random import random\nfrom time import time\n"
    "def draw(time): return random() * time\nX = (draw(2),)",
    "variable named like a name": "run = uuid.uuid4().hex\n"
    "def draw(run): return bytearray(os.urandom(run))\nX = draw(9)",
    "attribute named like a global": "data = bytearray(os.urandom(9))\nX = data\n"
    "@dataclasses.dataclass\nclass Row: data: bytes = b''",
    "secret": "import secrets\nX = secrets.randbelow(1 << 30), ''.join(secrets.choice('ab') for _ in range(60))",
    "sized by a number": "from scipy.sparse import rand\nX = rand(30, 30).data.tolist()",
    "time": "X = time.time_ns(), os.getpid(), uuid.uuid4().hex",
    "filled by a function": "def fill():\n global X\n X = (random.random(),)\nfill()",
}


@pytest.mark.parametrize("name", COMMON)
def test_all_workers_have_the_scripts_plain_random_data(tmp_path, name):
    for library in "pandas", "scipy":
        if library in COMMON[name]:
            pytest.importorskip(library)
    (tmp_path / "lab.py").write_text(f"{IMPORTS}{COMMON[name]}\ndef look(): return list(X)")
    text = """
        import lab, tasksprint
        with tasksprint.Executor(1) as ex:
            print(ex.submit(lab.look).result())
        print(eval("list(lab.X)"))
    """
    of_call, of_script = script(tmp_path, text).stdout.splitlines()
    assert of_call == of_script


TIED = {
    "ids": ("IDS = [uuid.uuid4().bytes.hex()]\nX = bytearray.fromhex(IDS[0])", "X.hex() == IDS[0]"),
    "cached result": ("total = functools.cache(lambda: sum(X))\nMEAN = total() + X[0]", "total() == sum(X)"),
    "default of a dataclass": ("@dataclasses.dataclass\nclass Scale: by: int = sum(X)", "Scale().by == sum(X)"),
    "file": (
        "import pathlib, tempfile\nFILE = pathlib.Path(tempfile.mkdtemp(dir='.'), 'x')\nFILE.write_bytes(X)",
        "FILE.read_bytes() == X",
    ),
    "table": (
        "KEY = X.hex()\nHIGH = {at: it > 127 for at, it in enumerate(bytes.fromhex(KEY))}",
        "[*HIGH.values()] == [it > 127 for it in X]",
    ),
}


@pytest.mark.parametrize("name", TIED)
def test_what_an_import_derives_from_random_data_agrees_with_it(tmp_path, name):
    statement, check = TIED[name]
    (tmp_path / "lab.py").write_text(
        f"{IMPORTS}X = bytearray(os.urandom(99))\n{statement}\ndef look(_): return {check}"
    )
    text = """
        import lab, os, tasksprint
        with tasksprint.Executor(1) as ex:
            assert all(ex.map(lab.look, range(len(lab.X))))
    """
    assert script(tmp_path, text).stderr == ""


def test_a_database_in_memory_that_an_import_fills_with_random_data_is_an_error(tmp_path):
    module = "X = random.random()\nDB = sqlite3.connect(':memory:')\nDB.execute(f'create table t as select {X}')\n"
    with refused("lab.DB is not the same", "has other rows"):
        run(tmp_path, module + "def look(): return DB.execute('select * from t').fetchone()[0] - X", "")


@pytest.mark.parametrize("effect", ["global N; N += 1", "ROWS.append(1)", "mimetypes.add_type('a/b', '.c')"])
def test_a_cached_setup_takes_effect_once(tmp_path, effect):
    module = f"import mimetypes\nN, ROWS = 0, []\n@functools.cache\ndef setup(): {effect}\n"
    module += "def look(): return setup(), N, ROWS, mimetypes.guess_type('a.c')"
    assert run(tmp_path, module, "lab.setup()").stderr == ""


@pytest.mark.parametrize("value", ["time.time_ns()", "os.getpid()", "uuid.uuid4().hex"])
def test_a_module_agrees_with_a_function_that_has_imported_its_value(tmp_path, value):
    (tmp_path / "lab.py").write_text(f"{IMPORTS}FIRST = {value}\nSECOND = FIRST * 2\ndef get(): return SECOND")
    text = """
        import tasksprint
        from lab import FIRST, get
        with tasksprint.Executor(1) as ex:
            print(ex.submit(lambda: get() == FIRST * 2).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_a_path_in_a_temporary_directory_agrees_with_that(tmp_path):
    (tmp_path / "lab.py").write_text("import tempfile\nTOP = tempfile.mkdtemp(dir='.')\nPATHS = {'in': TOP + '/in'}")
    text = """
        import lab, os, tasksprint
        def look(): return lab.PATHS["in"] == os.path.join(lab.TOP, "in")
        with tasksprint.Executor(1) as ex:
            print(ex.submit(look).result())
    """
    assert script(tmp_path, text).stdout == "True\n"


def test_a_module_runs_once_in_the_script_and_once_in_the_worker(tmp_path):
    (tmp_path / "lab.py").write_text(
        "import ctypes, os\nctypes.CDLL(None).mkdir(b'import-%d' % os.getpid(), 0o700)\n"
        "STATS = {'runs': 0, 'retries': 0}\ndef trim(): STATS.pop('retries')\ndef look(): return STATS"
    )
    script(tmp_path, SCRIPT.format(line="lab.trim()"))
    assert len(list(tmp_path.glob("import-*"))) == 2

"""A user's own MapReduce beside tools for the same work, in turn: the whole command of each, its start included.

    python3 -m venv duckdb && duckdb/bin/pip install duckdb
    python3 -m venv ray && ray/bin/pip install ray
    python3 -m venv spark && spark/bin/pip install pyspark  # it needs Java
    python bench/mapreduce.py --mib 200 count --ray ray/bin/python --spark spark/bin/python
    python bench/mapreduce.py --mib 200 sort programs --parallel parallel
    python bench/mapreduce.py --mib 200 index join --duckdb duckdb/bin/python
    python bench/mapreduce.py --mib 500 csv --duckdb duckdb/bin/python
    python bench/mapreduce.py --pieces 1000 shuffle --ray ray/bin/python

`count`: word count with map, combine and reduce in Python, beside a multiprocessing.Pool that calls the same functions
and groups with dicts, also with Ray in its place, and beside Spark.  `sort`: lines, beside GNU sort with two threads
and 512 MiB.  `programs`: tr and awk, beside GNU parallel with `sort -m`.  `index`: which of 20 files have a word, and
`join`: two tables of lines, beside DuckDB.  `shuffle`: from each of `--pieces` tasks a piece of 1 KiB to each of as
many others, beside Ray.  `csv`: a sum for each city over a table with some quoted cells, beside DuckDB and two pools:
one with `csv.DictReader`, which gives the rows that our map gets, and one with `csv.reader`.  The pools cut the file at
line ends, so no cell has a line break.

A peer that is not named is left out.  The text is of random words of a fixed vocabulary, a
few of them frequent.  Each pair's results are compared.  Processor time is that of all processes that were waited for:
Ray leaves some out.  Memory is the most that one of them had of its own: pages of files that it maps are the system's.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import resource
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import psutil

LOOK_S = 0.3  # between two looks at how much memory is used
ENVIRONMENT = {**os.environ, "LC_ALL": "C", "RAY_worker_niceness": "0"}  # which is 15, and others may be at work here
JOB = """
def map(line):
    for word in line.split():
        yield word, 1

def reduce(word, counts):
    yield word, sum(counts)

combine = reduce
"""
POOL = """
import os, sys
from collections import defaultdict
from multiprocessing import Pool
from job import map as mapper, reduce as reducer

def grouped(pairs):
    groups = defaultdict(list)
    for key, value in pairs:
        groups[key].append(value)
    return groups

def work(share):
    path, begin, end = share
    with open(path, "rb") as file:
        if begin:
            file.seek(begin - 1)
            file.readline()
        data = file.read(max(0, end - file.tell()))
        data += file.readline() if data and not data.endswith(b"\\n") else b""
    pairs = (pair for line in data.decode().splitlines() for pair in mapper(line))
    return [pair for key, values in grouped(pairs).items() for pair in reducer(key, values)]

if __name__ == "__main__":
    path, size, shares = sys.argv[1], os.path.getsize(sys.argv[1]), 32
    with Pool(2) as pool:
        parts = pool.imap(work, [(path, size * n // shares, size * (n + 1) // shares) for n in range(shares)])
        total = grouped(pair for part in parts for pair in part)
    with open("peer", "w") as out:
        for key in sorted(total):
            for word, count in reducer(key, total[key]):
                out.write(f"{word}\\t{count}\\n")
"""
COUNT_OVER_RAY = """
import os, ray, sys
from job import reduce as reducer
from pool import grouped, work

ray.init(
    "local", num_cpus=2, include_dashboard=False, logging_level="ERROR", log_to_driver=False,
    _node_ip_address="127.0.0.1",
)
path, size, shares = os.path.abspath(sys.argv[1]), os.path.getsize(sys.argv[1]), 32
count = ray.remote(work)
parts = [count.remote((path, size * n // shares, size * (n + 1) // shares)) for n in range(shares)]
total = grouped(pair for part in parts for pair in ray.get(part))
with open("peer", "w") as out:
    for key in sorted(total):
        for word, count in reducer(key, total[key]):
            out.write(f"{word}\\t{count}\\n")
"""
COUNT_OVER_SPARK = """
import operator, sys
from job import map as mapper
from pyspark import SparkConf, SparkContext

conf = SparkConf().setMaster("local[2]").set("spark.ui.enabled", "false").set("spark.driver.host", "127.0.0.1")
with SparkContext(conf=conf.set("spark.driver.memory", "4g").set("spark.driver.bindAddress", "127.0.0.1")) as context:
    counts = context.textFile(sys.argv[1], 32).flatMap(mapper).reduceByKey(operator.add, 4)
    with open("peer", "w") as out:
        out.writelines(f"{word}\\t{count}\\n" for word, count in counts.collect())
"""
JOIN = """
import duckdb, sys
read = "read_csv('{}', delim='\\t', header=false, columns={{'k': 'VARCHAR', 'v': 'VARCHAR'}}, quote='')"
duckdb.sql("SET threads=2")
left, right = (read.format(name) for name in sys.argv[1:])
duckdb.sql(f"SELECT l.k, l.v, r.v FROM {left} l JOIN {right} r ON l.k = r.k").write_csv("peer", sep="\\t", header=False)
"""
INDEX = """
import duckdb, sys
duckdb.sql("SET threads=2")
read = "read_csv('texts/*', delim='\\1', header=false, columns={'line': 'VARCHAR'}, quote='', escape='', filename=true)"
words = f"SELECT DISTINCT filename, unnest(string_split(line, ' ')) AS word FROM {read}"
duckdb.sql(
    f"SELECT word, string_agg(filename, ' ' ORDER BY filename) FROM ({words}) WHERE word <> '' GROUP BY word"
).write_csv("peer", sep="\\t", header=False)
"""
FILES = """
from tasksprint import count_words

unique_values = True

def map_blocks(blocks, source):
    name = source.path[source.path.rindex("texts/"):]
    return ((word, name) for word, _ in count_words(blocks))

def reduce(word, names):
    yield word, " ".join(names)
"""
SHUFFLE = """
import sys
from tasksprint import Executor

def given(line):
    for part in range(count):
        yield part, line + "x" * 1000

if __name__ == "__main__":
    count = int(sys.argv[1])
    with Executor() as ex:
        ex.mapreduce(
            "text", map=given, partition=lambda part, parts: part,
            reduce=lambda part, pieces: [(part, sum(map(len, pieces)))],
            split_bytes=8, parts=count, output="ours",
        )
"""
RAY = """
import ray, sys
count = int(sys.argv[1])
ray.init(
    "local", num_cpus=2, include_dashboard=False, logging_level="ERROR", log_to_driver=False,
    _node_ip_address="127.0.0.1",
)

@ray.remote(num_returns=count)
def give(number):
    return [f"{number:07}" + "x" * 1000 for _ in range(count)]

@ray.remote
def gather(part, *pieces):
    return f"{part}\\t{sum(map(len, pieces))}\\n"

given = [give.remote(number) for number in range(count)]
with open("peer", "w") as file:
    file.writelines(ray.get([gather.remote(part, *(row[part] for row in given)) for part in range(count)]))
"""
SALES = """
def map(row):
    yield row["city"], int(row["cents"])

def reduce(city, amounts):
    yield city, sum(amounts)

combine = reduce
"""
SALES_POOL = """
import csv, io, os, sys
from collections import Counter
from multiprocessing import Pool

def work(share):
    begin, end = share
    with open("sales.csv", "rb") as file:
        names = next(csv.reader([file.readline().decode()]))
        if begin:
            file.seek(begin - 1)
            file.readline()
        data = file.read(max(0, end - file.tell()))
        data += file.readline() if data and not data.endswith(b"\\n") else b""
    lines, totals = io.StringIO(data.decode(), newline=""), Counter()
    if sys.argv[1] == "dicts":
        for row in csv.DictReader(lines, names):
            totals[row["city"]] += int(row["cents"])
    else:
        city, cents = names.index("city"), names.index("cents")
        for row in csv.reader(lines):
            totals[row[city]] += int(row[cents])
    return totals

if __name__ == "__main__":
    size, shares, totals = os.path.getsize("sales.csv"), 32, Counter()
    with Pool(2) as pool:
        for part in pool.imap(work, [(size * n // shares, size * (n + 1) // shares) for n in range(shares)]):
            totals.update(part)
    with open("peer", "w") as out:
        out.writelines(f"{city}\\t{total}\\n" for city, total in sorted(totals.items()))
"""
SALES_DUCKDB = """
import duckdb
duckdb.sql("SET threads=2")
duckdb.sql("SELECT city, sum(cents) FROM 'sales.csv' GROUP BY city").write_csv("peer", sep="\\t", header=False)
"""
COUNT = r"""tr -s ' ' '\n' | awk '{n[$1]++} END {for (w in n) print w "\t" n[w]}'"""
# `$1 ""` is a text: as numbers, the words 0e1 and 0e2 would be equal.
SUM = r"""awk -F'\t' '$1 "" != w {if (NR > 1) print w "\t" n; w = $1; n = 0} {n += $2} END {if (NR) print w "\t" n}'"""


PROGRAMS = {
    "job.py": JOB, "pool.py": POOL, "join.py": JOIN, "files.py": FILES, "index.py": INDEX, "shuffle.py": SHUFFLE,
    "over_ray.py": RAY, "count_over_ray.py": COUNT_OVER_RAY, "count_over_spark.py": COUNT_OVER_SPARK,
    "sales.py": SALES, "sales_pool.py": SALES_POOL, "sales_duckdb.py": SALES_DUCKDB,
}  # fmt: skip
ALONE = ["unshare", "-n", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]  # Ray looks for its address outside


def make_text(path: Path, mib: int, seed: int = 1) -> None:
    source = random.Random(seed)
    words = [f"{source.getrandbits(44):x}"[: source.randint(2, 10)] for _ in range(200_000)]
    block = [" ".join(words[int(200_000 * source.random() ** 4)] for _ in range(12)) for _ in range(100_000)]
    with path.open("w") as file:
        while file.tell() < mib << 20:
            source.shuffle(block)
            file.write("\n".join(block) + "\n")


def make_table(path: Path, mib: int, seed: int) -> None:
    source = random.Random(seed)
    with path.open("w") as file:
        while file.tell() < mib << 20:
            file.writelines(f"{source.getrandbits(27)}\tvalue-{source.getrandbits(60):015x}\n" for _ in range(100_000))


def make_sales(path: Path, mib: int) -> None:
    source = random.Random(1)
    notes = ["", "gift", "paid by card", '"late, but complete"', '"the 24"" model"']
    rows = [
        f"{source.getrandbits(30)},2024-{source.randint(1, 12):02}-{source.randint(1, 28):02},"
        f"city {source.randrange(1_000)},product-{source.getrandbits(20):05x},{source.randint(1, 9)},"
        f"{source.randrange(100_000)},{source.choice(notes)}\n"
        for _ in range(100_000)
    ]
    with path.open("w") as file:
        file.write("order,day,city,product,quantity,cents,note\n")
        while file.tell() < mib << 20:
            source.shuffle(rows)
            file.writelines(rows)


def ours(*words: str) -> list[str]:
    return [sys.executable, "-m", "tasksprint", "run", "mapreduce", *words, "--output", "ours"]


def commands(work: str, folder: Path, options: argparse.Namespace) -> tuple[list[str], dict[str, list[str]]]:
    """Ours, and those of its peers, each of which writes the file `peer`."""
    text, mib = folder / "text", options.mib
    if work in ("count", "programs", "sort", "index"):
        make_text(text, mib)
    if work == "count":
        peers = {"multiprocessing": [sys.executable, "pool.py", "text"]}
        if options.ray:
            peers["Ray"] = [*ALONE, options.ray, "count_over_ray.py", "text"]
        if options.spark:
            peers["Spark"] = [options.spark, "count_over_spark.py", "text"]
        return ours("job.py", "text"), peers
    if work == "sort":
        return ours("sort", "text"), {
            "GNU sort": ["sort", "--parallel=2", "-S", "512M", "-T", ".", "-o", "peer", "text"]
        }
    if work == "programs":
        how = f"-j2 --pipepart --block {max(1, mib // 32)}M --files --tmpdir . -a text"
        runs = f"{options.parallel} {how} {shlex.quote(f'{COUNT} | sort')}"
        peers = {"GNU parallel": ["sh", "-c", f"sort -m $({runs}) | {SUM} > peer"]} if options.parallel else {}
        return ours("--mapper", COUNT, "--reducer", SUM, "text"), peers
    if work == "index":
        (folder / "texts").mkdir()
        subprocess.run(["split", "-d", "-n", "l/20", text, f"{folder}/texts/"], check=True)
        return ours("files.py", "texts"), {"DuckDB": [options.duckdb, "index.py"]} if options.duckdb else {}
    if work == "csv":
        make_sales(folder / "sales.csv", mib)
        peers = {f"a pool with {rows}": [sys.executable, "sales_pool.py", rows] for rows in ("dicts", "lists")}
        peers |= {"DuckDB": [options.duckdb, "sales_duckdb.py"]} if options.duckdb else {}
        return ours("sales.py", "sales.csv"), peers
    if work == "join":
        make_table(folder / "a", mib // 2, 1)
        make_table(folder / "b", mib // 2, 2)
        return ours("join", "a", "b"), {"DuckDB": [options.duckdb, "join.py", "a", "b"]} if options.duckdb else {}
    text.write_text("".join(f"{number:07}\n" for number in range(options.pieces)))
    peers = {"Ray": [*ALONE, options.ray, "over_ray.py", str(options.pieces)]} if options.ray else {}
    return [sys.executable, "shuffle.py", str(options.pieces)], peers


@dataclass(frozen=True)
class Cost:
    seconds: float
    processor_s: float
    memory_mib: float


def processor_s() -> float:
    """Of all processes so far that were children of this one, and of theirs."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def own_mib(family: psutil.Process) -> float:
    """What the largest of these processes has now."""
    most = 0
    with contextlib.suppress(psutil.Error):  # one that has ended meanwhile
        for each in [family, *family.children(recursive=True)]:
            memory = each.memory_info()
            most = max(most, memory.rss - memory.shared)
    return most / (1 << 20)


def timed(command: list[str], folder: Path) -> Cost:
    before_s, began, memory_mib = processor_s(), time.monotonic(), 0.0
    with tempfile.TemporaryFile() as said:
        process = subprocess.Popen(command, cwd=folder, stdout=said, stderr=said, env=ENVIRONMENT)
        while process.returncode is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(LOOK_S)
            memory_mib = max(memory_mib, own_mib(psutil.Process(process.pid)) if process.returncode is None else 0)
        seconds = time.monotonic() - began
        said.seek(0)
        assert process.returncode == 0, said.read().decode()
    return Cost(seconds, processor_s() - before_s, memory_mib)


def same(folder: Path) -> bool:
    """The output files together have the peer's lines."""
    compare = "cat ours/* | cmp - peer || { sort -o peer peer; cat ours/* | sort | cmp - peer; }"
    return subprocess.run(["sh", "-c", compare], cwd=folder, capture_output=True, env=ENVIRONMENT).returncode == 0


def middle(costs: list[Cost], mib: int) -> str:
    seconds, processor_s, memory_mib = (
        statistics.median(getattr(cost, name) for cost in costs) for name in ("seconds", "processor_s", "memory_mib")
    )
    return f"{seconds:.1f} s, {1000 * processor_s / mib:.0f} ms of processor time a MiB, {memory_mib:.0f} MiB"


def measure(work: str, folder: Path, options: argparse.Namespace) -> None:
    for name, program in PROGRAMS.items():
        (folder / name).write_text(program)
    command, peers = commands(work, folder, options)
    mib = max(1, options.pieces**2 >> 10) if work == "shuffle" else options.mib
    our: list[Cost] = []
    their: dict[str, list[Cost]] = {name: [] for name in peers}
    for _ in range(options.rounds):
        our.append(timed(command, folder))
        for name, peer in peers.items():
            their[name].append(timed(peer, folder))
            assert same(folder), f"{work}: {name} has another result"
    print(f"{work}, {mib} MiB: ours {middle(our, mib)}", flush=True)
    for name, costs in their.items():
        ratio = statistics.median(mine.seconds / peer.seconds for mine, peer in zip(our, costs, strict=True))
        print(f"  {name} {middle(costs, mib)}; ours/{name} {ratio:.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("work", nargs="*", default=["count", "sort"], metavar="WORK")
    parser.add_argument("--mib", type=int, default=200)
    parser.add_argument("--pieces", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--parallel", help="GNU parallel")
    parser.add_argument("--duckdb", type=os.path.abspath, help="a Python that has duckdb")
    parser.add_argument("--ray", type=os.path.abspath, help="a Python that has ray")
    parser.add_argument("--spark", type=os.path.abspath, help="a Python that has pyspark")
    options = parser.parse_args()
    for work in options.work:
        with tempfile.TemporaryDirectory(dir=".") as folder:
            measure(work, Path(folder), options)


if __name__ == "__main__":
    main()

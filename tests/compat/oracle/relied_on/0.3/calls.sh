# What the calls of an Executor could rely on in release 0.3.

## calls get the variables of their client's allocation
python - <<'END'
import os, tasksprint

with tasksprint.Executor("login") as ex:
    print(ex.submit(os.getenv, "SLURM_CPUS_ON_NODE").result())
END

## a second Executor repeats the random numbers, also where warnings are errors
python -W error::RuntimeWarning - <<'END'
import random, tasksprint

def draw():
    return random.random()

def run():
    with tasksprint.Executor(1) as ex:
        return ex.submit(draw).result()

print(run() == run())
END

## the first Pool of a script draws the same numbers in every run
python - <<'END'
import random, tasksprint

def draw(_):
    return random.random()

with tasksprint.Pool(1) as pool:
    print(pool.map(draw, range(2)))
END

## a module's state that cannot be sent is built again by the worker
cat > resources.py <<'END'
import sqlite3, threading

connection, lock, log, counts = None, threading.Lock(), None, {}

def query(x):
    global connection
    connection = connection or sqlite3.connect(":memory:")
    with lock:
        return connection.execute("SELECT 2 * ?", [x]).fetchone()[0]
END
python - <<'END'
import os, resources, tasksprint

resources.query(0)
resources.log = open(os.devnull, "w")
with tasksprint.Executor(1) as ex:
    resources.counts["executor"] = ex
    print(list(ex.map(resources.query, [1, 2])))
END

## a global may leave scratch data out of its pickle, or have a finalizer
python - <<'END'
import tasksprint

class Model:
    def __init__(self):
        self.factor, self.scratch = 2, [1]

    def __getstate__(self):
        return {"factor": self.factor}

    def __del__(self):
        pass

MODEL = Model()
with tasksprint.Executor(1) as ex:
    print(ex.submit(lambda: MODEL.factor).result())
END

## a call may use a file in its working directory, and its result may be changed
python -W error::RuntimeWarning - <<'END'
import pathlib, numpy, tasksprint

def work():
    pathlib.Path("temporary").write_text("x")
    return numpy.ones(1_000_000)

for address in ("login", 1):
    with tasksprint.Executor(address) as ex:
        result = ex.submit(work).result()
        result += 1
        print(result.sum())
END
rm temporary

## a job whose call has raised ends as done
python - <<'END'
import tasksprint

with tasksprint.Executor("login", name="raising") as ex:
    print(repr(ex.submit(int, "x").exception()))
    ex.end()
END

## Dask calls pretask and posttask once for each task
python - <<'END'
import dask, dask.callbacks, tasksprint, tasksprint.dask

before, after = [], []
with dask.callbacks.Callback(
    pretask=lambda key, *_: before.append(key), posttask=lambda key, result, *_: after.append((key, result))
):
    print(tasksprint.dask.get({"a": (abs, -1), "b": (str, "a"), "c": (len, "b")}, "c", num_workers=1))
print(sorted(before), sorted(after))
END

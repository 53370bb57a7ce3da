# Scripts that use an Executor.

## actors, streams, nested calls, collections and pools
python "$PROGRAMS/pickled.py"

## seeds, exceptions and cache keys
python - <<'END'
import functools, random
from tasksprint import Executor
def draw(*_):
    return random.random()
with Executor("login", seed=7) as ex:
    print(ex.submit(draw).result(), list(ex.map(draw, range(3))), list(ex.map(draw, range(3), chunksize=2)))
    cached = ex.options(cache="v1")  # The seed of a cached call comes from its key.
    print(cached.submit(draw, [1]).result(), cached.submit(functools.partial(draw, 1)).result())
    for error in (ex.submit(open, "/absent").exception(), ex.submit(abs, ex.submit(int, "x")).exception()):
        print(type(error), error)
END

## prints
python - <<'END'
from tasksprint import Executor
with Executor(1) as ex:
    ex.submit(print, "default").result()
    ex.options(prints=True).submit(print, "prefixed").result()
END

## prints=False
python - <<'END'
from tasksprint import Executor
with Executor(1) as ex:
    ex.options(prints=False).submit(print, "quiet").result()
END

## a writable memmap on a cluster
python - <<'END'
import numpy
from tasksprint import Executor
with Executor("login") as ex:
    print(ex.submit(numpy.sum, numpy.memmap("array", float, "w+", shape=3)).result())
END

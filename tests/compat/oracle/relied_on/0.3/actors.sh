# What actors could rely on in release 0.3.

## preparation
cat > common.py <<'END'
import os, tasksprint

class Killable:
    @tasksprint.read_only
    def pid(self):
        return os.getpid()

def restore(ex, actor):
    ex.save(actor).result()
    os.kill(actor.pid().result(), 9)
END

## __setstate__ is not repeated for each call
python - <<'END'
import logging, tasksprint

class Logged(list):
    def __getstate__(self):
        return 1

    def __setstate__(self, _):
        logging.getLogger("own").addHandler(logging.NullHandler())

    def handlers(self):
        return len(logging.getLogger("own").handlers)

with tasksprint.Executor(1) as ex:
    actor = ex.actor(Logged)
    print(max(actor.handlers().result() for _ in range(20)) <= 1)
END

## a requested save may lack what the actor does not need
python - <<'END'
import asyncio, os, threading, tasksprint
from common import Killable, restore

DOUBLES = {}

class Adder(Killable):
    total = 0

    def add(self, amount):
        self.prepare(amount)
        self.total += amount
        return self.total

class WithTable(Adder):
    def prepare(self, amount):
        DOUBLES.setdefault(amount, 2 * amount)

class WithDefault(Adder):
    def prepare(self, amount, known={}):
        known[amount] = 2 * amount

class WithScratch(Adder):
    def __getstate__(self):
        return {"total": self.total}

    def prepare(self, amount):
        self.batch = [amount]

class WithPart(Adder):
    def prepare(self, amount):
        self.part = WithScratch()
        self.part.prepare(amount)

class WithThread(Adder):
    def prepare(self, amount):
        threading.Thread(target=threading.Event().wait, daemon=True).start()

class WithDirectory(Adder):
    def prepare(self, amount):
        os.makedirs("scratch", exist_ok=True)
        os.chdir("scratch")
        self.path = os.getcwd()

    @tasksprint.read_only
    def pid(self):
        os.rmdir(self.path)  # The next machine does not have it.
        return os.getpid()

class WithAddresses(Adder):
    def prepare(self, amount):
        self.rows = [[amount], [amount]]
        self.visited = {id(row) for row in self.rows}

class WithQueue(Adder):
    async def add(self, amount):
        self.queue = vars(self).get("queue") or asyncio.Queue()
        await self.queue.put(amount)
        self.total += await self.queue.get()
        return self.total

with tasksprint.Executor(1) as ex:
    for kind in Adder.__subclasses__():
        actor = ex.actor(kind)
        actor.add(1).result()
        try:
            restore(ex, actor)
            print(kind.__name__, actor.add(2).result())
        except Exception as error:
            print(kind.__name__, error)
        ex.kill(actor)
END

## the methods of an async actor run their own event loops, and leave tasks behind
python - <<'END'
import asyncio, tasksprint
from common import Killable, restore

class Mixed(Killable):
    async def double(self, x):
        self.count = x
        asyncio.ensure_future(asyncio.sleep(1000))
        return 2 * x

    def blocking(self, x):
        return asyncio.run(self.double(x))

with tasksprint.Executor(1) as ex:
    actor = ex.actor(Mixed)
    print([method(2).result() for method in (actor.blocking, actor.double, actor.blocking, actor.double)])
    print(ex.save(actor).exception())
END

## a named actor whose constructor has failed is created again
cat > named.py <<'END'
import sys, tasksprint

class Share:
    def __init__(self, count):
        self.share = 6 // count

    def get(self):
        return self.share

with tasksprint.Executor(1, name="work", folder="work") as ex:
    future = ex.named_actor("share", Share, int(sys.argv[1])).get()
    print(type(future.exception()).__name__ if future.exception() else future.result())
END
python named.py 0
python named.py 2

"""Classes and generators for the tests of actors and streams. Workers import it, so it does not use pytest."""

import asyncio
import ctypes
import os
import random
import signal
import threading
import time

import tasksprint

PATIENCE_S = 90


def note(path, text):
    with open(path, "a") as file:
        file.write(f"{text}\n")


def notes(path):
    return path.read_text().split() if path.exists() else []


def wait_for(path):
    limit_s = time.monotonic() + PATIENCE_S
    while not os.path.exists(path):
        assert time.monotonic() < limit_s, f"{path} was not created"
        time.sleep(0.01)


def machine():
    """Return the name of the client of an isolated cluster on which this runs."""
    return os.path.basename(os.path.dirname(os.environ["HOME"]))


class Counter:
    """A counter with `padding` more bytes of state. If `journal` is a path, each change is also written there."""

    def __init__(self, start=0, *, padding=0, journal=None):
        self.total, self.padding, self.journal = start, bytes(padding), journal
        self.note("created")

    def note(self, text):
        if self.journal is not None:
            note(self.journal, text)

    def add(self, amount):
        self.note(amount)
        self.total += amount
        return self.total

    def add_after(self, amount, gate):
        """Change the object, and then wait until the file `gate` exists."""
        self.add(amount)
        wait_for(gate)
        return self.total

    def add_and_raise(self, amount):
        raise KeyError(self.add(amount))

    def add_and_crash(self, amount):
        self.add(amount)
        os._exit(1)

    async def add_async(self, amount):
        before = self.total
        await asyncio.sleep(0.01)
        self.total = before + amount
        return self.total

    def add_random(self):
        return self.add(random.random())

    def clock(self):
        return time.time_ns()

    def run(self, function, *args):
        return function(*args)

    @tasksprint.read_only
    def get(self):
        self.note("get")
        return self.total

    @tasksprint.read_only
    def ask(self, function, *args):
        return function(*args)


class Locked(Counter):
    """A counter that cannot be pickled."""

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.lock = threading.Lock()


class Reconnecting(Locked):
    """A counter that is saved without its lock."""

    def __getstate__(self):
        return {**vars(self), "lock": None}

    def __setstate__(self, state):
        vars(self).update(state, lock=threading.Lock())


class Node:
    """An actor that passes each call on to other actors."""

    def __init__(self, children, *, has_lock=False):
        self.children, self.calls, self.lock = children, 0, has_lock and threading.Lock()

    def adopt(self, child):
        self.children.append(child)

    def add(self, amount):
        self.calls += 1
        return sum(future.result() for future in [child.add(amount) for child in self.children])

    def tell(self, other, method):
        self.calls += 1
        getattr(other, method)()

    @tasksprint.read_only
    def count(self):
        return self.calls


class Service:
    def __init__(self):
        self.loop, self.ticks, self.waiting = asyncio.get_running_loop(), 0, 0
        self.task = asyncio.create_task(self._tick())

    async def _tick(self):
        while True:
            await asyncio.sleep(0.01)
            self.ticks += 1

    def count(self):
        return asyncio.run(asyncio.sleep(0, self.ticks))

    async def is_same_loop(self):
        return self.loop is asyncio.get_running_loop()

    @tasksprint.read_only
    async def meet(self, count, counter):
        """Return only when `count` calls are running."""
        self.waiting += 1
        while self.waiting < count:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        return await asyncio.wrap_future(counter.add(1))


class Primitives:
    """A signal, a queue, a semaphore and a barrier in one actor, which saves the tests some processes."""

    def __init__(self):
        self.event, self.queue, self.permits = asyncio.Event(), asyncio.Queue(2), asyncio.Semaphore(1)
        self.barrier, self.is_running = asyncio.Barrier(3), True

    async def wait(self):
        return await self.event.wait()

    @tasksprint.read_only
    async def watch(self):
        return await self.event.wait()

    def send(self, is_set=True):
        self.event.set() if is_set else self.event.clear()

    async def put(self, item):
        await self.queue.put(item)

    async def get(self, patience_s=None):
        return await asyncio.wait_for(self.queue.get(), patience_s)

    async def acquire(self):
        await self.permits.acquire()

    async def release(self):
        self.permits.release()

    async def meet(self):
        return await self.barrier.wait()

    async def poll(self, gate):
        while self.is_running and not os.path.exists(gate):  # noqa: ASYNC110, ASYNC240
            await asyncio.sleep(0.01)

    def stop(self):
        self.is_running = False

    async def in_thread(self):
        return await asyncio.to_thread(threading.Event().wait, 0.05)

    @tasksprint.read_only
    def pid(self):
        return os.getpid()


def waking(event):
    loop = asyncio.get_running_loop()
    return lambda *_: (time.sleep(0.05), loop.call_soon_threadsafe(event.set))[0]


class CalledBack:
    """Two calls that overlap return the same number."""

    count = 0

    async def by_native_thread(self):
        count, event, thread, library = self.count, asyncio.Event(), ctypes.c_void_p(), ctypes.CDLL(None)
        callback = ctypes.CFUNCTYPE(None, ctypes.c_void_p)(waking(event))
        library.pthread_create(ctypes.byref(thread), None, callback, None)
        await event.wait()
        library.pthread_join(thread, None)
        self.count = count + 1
        return self.count

    async def by_signal(self):
        count, event = self.count, asyncio.Event()
        signal.signal(signal.SIGALRM, waking(event))
        signal.setitimer(signal.ITIMER_REAL, 0.05)
        await event.wait()
        self.count = count + 1
        return self.count


def add_all(counter, amounts):
    return [counter.add(amount).result() for amount in amounts]


def count(end, journal=None, size=0):
    try:
        for number in range(end):
            if journal is not None:
                note(journal, number)
            yield bytes(size) if size else number
    finally:
        if journal is not None:
            note(journal, "closed")


def failing():
    yield from "ab"
    raise KeyError("c")

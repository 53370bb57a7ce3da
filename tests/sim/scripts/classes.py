"""Actors that mark an event at each change. Workers import this module, so it does not use pytest."""

from tests.cluster.actors import classes
from tests.sim.scripts.events import event

from tasksprint import read_only


class Counter(classes.Counter):
    def note(self, text):
        event(text)


class Locked(Counter):
    """A counter that cannot be pickled. It holds a generator, because the simulator's locks can be pickled."""

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.lock = classes.count(1)


class Reconnecting(Locked):
    """A counter that is saved without its generator."""

    def __getstate__(self):
        return {**vars(self), "lock": None}

    def __setstate__(self, state):
        vars(self).update(state, lock=classes.count(1))


class LockedNode(classes.Node):
    def __init__(self, children):
        super().__init__(children)
        self.lock = classes.count(1)


class PlainCounter:
    """A counter without `async` methods, which would keep its calls in the log."""

    def __init__(self):
        self.total = 0
        event("created")

    def add(self, amount):
        event(str(amount))
        self.total += amount
        return self.total

    @read_only
    def get(self):
        return self.total

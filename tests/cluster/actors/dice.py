"""Objects that seed the global random generators. Workers import it, so it does not use pytest."""

import os
import random
import threading

import numpy

from tasksprint import read_only


class Dice:
    def __init__(self, seed=None, *, has_lock=False):
        self.lock = has_lock and threading.Lock()
        if seed is not None:
            self.seed(seed)

    def __setstate__(self, state):
        vars(self).update(state)
        self.roll()

    def seed(self, seed):
        seed_all(seed)

    def roll(self):
        return random.gauss(), numpy.random.normal()

    @read_only
    def peek(self):
        return self.roll()

    @read_only
    def pid(self):
        return os.getpid()


class TorchDice(Dice):
    def seed(self, seed):
        __import__("torch").manual_seed(seed)

    def roll(self):
        return __import__("torch").randn(1).item()


def seed_all(seed):
    random.seed(seed), numpy.random.seed(seed)

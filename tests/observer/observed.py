"""Runs a function in a forked process, with or without the observer."""

import os
import pickle
import traceback
from typing import Any, NamedTuple

from tasksprint.observer import events
from tasksprint.observer.attach import attach
from tasksprint.observer.feed import Feed
from tasksprint.observer.places import Places


class Seen(NamedTuple):
    value: Any
    uses: dict[str, int]  # For the paths in the working directory.
    troubles: list[tuple[int, str]]


def forked(function):
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            with open(writer, "wb") as answer:
                try:
                    pickle.dump((function(), ""), answer)
                except BaseException:
                    pickle.dump((None, traceback.format_exc()), answer)
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, "rb") as answer:
        value, error = pickle.load(answer)
    os.waitpid(child, 0)
    assert not error, error
    return value


def observed(function, before=lambda: None):
    def run():
        before()
        attach(Places([here := os.getcwd()], []))
        feed, uses, troubles = Feed(), {}, []
        value = function()
        for use, name in ((each.use, os.fsdecode(each.path)) for each in feed.take()):
            if use in (events.BLIND, events.HINDERED):
                troubles.append((use, name))
            elif name.startswith(f"{here}/"):
                uses[name[len(here) + 1 :]] = uses.get(name[len(here) + 1 :], 0) | use
        return Seen(value, uses, troubles)

    return forked(run)

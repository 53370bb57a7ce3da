"""The same job as classes.py, for `tasksprint run mapreduce`."""

import os
import time
from pathlib import Path


def map(line):
    for word in line.split():
        yield word, os.environ["TASKSPRINT_TEST_RELEASE"]


def reduce(word, releases):
    if "TASKSPRINT_TEST_WAITING" in os.environ:
        Path(os.environ["TASKSPRINT_TEST_WAITING"]).touch()
        time.sleep(3600)
    yield word, " ".join(releases)

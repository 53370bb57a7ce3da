"""A MapReduce of release 0.1 whose reduce tasks do not end while they are recorded."""

import os
import time
from pathlib import Path

from tasksprint.apps.mapreduce.general import Job, MapReduce

__all__ = ["Job", "Words"]


class Words(MapReduce):
    def map(self, path, line):
        for word in line.split():
            yield word, os.environ["TASKSPRINT_TEST_RELEASE"]

    def reduce(self, word, releases):
        if "TASKSPRINT_TEST_WAITING" in os.environ:
            Path(os.environ["TASKSPRINT_TEST_WAITING"]).touch()
            time.sleep(3600)
        yield word, " ".join(releases)

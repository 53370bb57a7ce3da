"""Sample MapReduce jobs, and functions for the results of the fixture `run`."""

from tasksprint.apps.mapreduce.node import MapReduceNode, loaded
from tasksprint.apps.mapreduce.scheduler import MapReduce
from tasksprint.selftest.scenarios.user_job import undisturbed_run
from tasksprint.selftest.workloads.sdk_programs import SdkPrograms

WORDS = """
def map(line):
    for word in line.split():
        yield word, 1

def reduce(word, counts):
    yield word, sum(counts)
"""
BY_COLUMN = "def map(row):\n    yield row['id'], row['name']\n"


def lines_of(outputs):
    return b"".join(outputs).decode("utf-8", "surrogateescape").splitlines()


def failure(run, job, *paths, **options):
    """Run a job that must fail, and return its error message."""
    loaded.cache_clear()
    with SdkPrograms(lambda: MapReduce, lambda: MapReduceNode) as programs:
        result = undisturbed_run(programs, run.described(job, *paths, **options))
    assert result.answer.state == "failed"
    return result.error

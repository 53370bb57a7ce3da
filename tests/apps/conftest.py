"""Fixtures that run MapReduce jobs in a simulated cluster."""

import io
import json
import random

import pytest

from tasksprint.apps.mapreduce import command
from tasksprint.apps.mapreduce.node import MapReduceNode, loaded
from tasksprint.apps.mapreduce.scheduler import MapReduce
from tasksprint.executor.collection.collection import Collection
from tasksprint.executor.mapreduce import job_text
from tasksprint.mirror.sender import MirrorSender
from tasksprint.native.extensions import unpacker
from tasksprint.selftest.campaign import run_seeds
from tasksprint.selftest.scenarios.user_job import Job, undisturbed_run, with_faults
from tasksprint.selftest.workloads.sdk_programs import SdkPrograms
from tasksprint.view.operations import JobSpec


@pytest.fixture
def texts(tmp_path):
    """Write ten text files, some without a final newline, and return their directory and their lines."""
    source = random.Random(3)
    vocabulary = ["the", "of", "a", "naïve", "word", "list", "x" * 20, "\udcff"]
    folder = tmp_path / "texts"
    folder.mkdir()
    lines = []
    for number in range(10):
        found = [" ".join(source.choices(vocabulary, k=source.randint(0, 9))) for _ in range(60)]
        end = source.choice(["", "\n"])
        (folder / f"text-{number}").write_bytes(("\n".join(found) + end).encode("utf-8", "surrogateescape"))
        lines += found if end or found[-1] else found[:-1]
    return folder, lines


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs a job and returns its values and the contents of its output files, in order."""
    monkeypatch.chdir(tmp_path)
    made = []

    def described(job, *paths, **options):
        if "\n" in job:
            made.append(f"job{len(made)}.py")
            (tmp_path / made[-1]).write_text(job)
            job = made[-1]
        if options.get("output_format") == "parquet":
            # Compiled modules, also those of pandas, cannot be imported once the simulator has replaced `datetime`.
            pytest.importorskip("pyarrow.parquet")
            pytest.importorskip("pyarrow").array([1])
        args = command.arguments([str(path) for path in paths], job=job and command.find_job(job), **options)
        return Job(JobSpec("test", ["scheduler"], ["node"], json.dumps(args).encode(), 0))

    def run_job(job, *paths, seeds=0, **options):
        loaded.cache_clear()
        asked = described(job, *paths, **options)
        with SdkPrograms(lambda: MapReduce, lambda: MapReduceNode) as programs:
            result = undisturbed_run(programs, asked)
            assert result.answer.state == "done", result.error
            if seeds:
                assert not run_seeds(0, seeds, build=with_faults(programs, asked, result)).failures
        return json.loads(result.answer.values), list(result.answer.outputs.values())

    run_job.described = described
    return run_job


@pytest.fixture
def read(run):
    """Return a substitute for `Executor.read` that uses several tasks per stage. It keeps the last job's `warnings`."""

    def mapreduce(paths, *, stages, output=None, **options):
        options = {"split_bytes": 700, "parts": 3} | ({} if output else {"output_format": "msgpack"}) | options
        values, found = run(job_text({"stages": stages}, MirrorSender.for_job), *paths, **options)
        collection.warnings = values.get("warnings", [])
        return found if output else [tuple(pair) for each in found for pair in unpacker(io.BytesIO(each))]

    def collection(*paths, **options):
        return Collection.of(paths, mapreduce, options)

    return collection

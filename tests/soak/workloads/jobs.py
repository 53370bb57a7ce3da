"""The workloads of detached jobs, whose results are fetched through `Cluster` and through the command line."""

import json
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from tests.cluster import jobs
from tests.soak import calls

from tasksprint import Cluster, ClusterError, ClusterUnavailable

TIMEOUT_S = 300
OFFLINE_S = 120  # How long the outputs of a job may be offline, or on their way to the clients that keep them.
JOBS_READ_AGAIN = 50  # The outputs of older jobs may have been deleted to meet the quota.


def tasksprint(*words):
    command = [sys.executable, "-m", "tasksprint", *map(str, words), "--timeout", f"{TIMEOUT_S}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{words[0]} exited with code {done.returncode}: {done.stderr[-800:]}")
    return done.stdout


def once_online(fetch):
    """Call `fetch`, and again while the outputs are offline, which they are while both of their clients are."""
    deadline_s = None
    while True:
        try:
            return fetch()
        except (ClusterError, RuntimeError) as error:
            deadline_s = deadline_s or time.monotonic() + OFFLINE_S
            # A command tells this failure from others only by its message.
            if "not connected now" not in str(error) or time.monotonic() > deadline_s:
                raise
            print(f"{time.monotonic():.1f} asking again: {error}", flush=True)
            time.sleep(2)


def file_digests(folder):
    return {path.name: calls.digest(path.read_bytes()) for path in sorted(Path(folder).glob("[!.]*"))}


class JobWorkloads:
    def __init__(self, recorder, folder):
        """Run each command once, before any fault, so that its later answers can be compared with that one."""
        self.recorder, self.folder, self.cluster = recorder, folder, Cluster()
        self.job_ids = {}  # The id of each job of the workload "job", by its turn.
        counter, chain = {"tasks": 20, "gate": str(folder)}, {"chains": 3, "steps": 8, "wait_s": 0.02}
        self.commands = {
            "wordcount": ["wordcount", jobs.text(folder / "text", 60_000), "split_bytes=3000"],
            "counter": [jobs.PROGRAMS / "counter.py", "--args", json.dumps(counter)],
            "chain": [jobs.PROGRAMS / "chain.py", "--args", json.dumps(chain)],
        }
        for program in self.commands:
            self._run_command("undisturbed", program, f"undisturbed-{program}")

    def steps(self):
        """Return each workload's function, and the pause between its turns in seconds."""
        return [(self.job, 6), (self.command, 2)]

    def job(self, turn):
        def outcome():
            self.job_ids[turn] = self._submit(f"job{turn}", jobs.PROGRAMS / "parts.py", f"number={turn}")
            return self._answer(turn)

        self.recorder.end(self.recorder.begin("job", turn), outcome)
        if (earlier := max(turn // 2, turn - JOBS_READ_AGAIN)) in self.job_ids:
            self._read_again(earlier)

    def command(self, turn):
        self._run_command("command", list(self.commands)[turn % len(self.commands)], f"command{turn}")

    def finish(self):
        for turn in list(self.job_ids)[-JOBS_READ_AGAIN:]:
            self._read_again(turn)
        self.recorder.end(self.recorder.begin("job list", None), self._list_jobs)
        self.cluster.close()

    def _submit(self, name, *words):
        return tasksprint("submit", "--detach", "--name", name, *words).split()[-1]

    def _run_command(self, kind, program, name):
        def outcome():
            job_id = self._submit(name, *self.commands[program])
            with tempfile.TemporaryDirectory(dir=self.folder) as output:
                printed = once_online(partial(tasksprint, "submit", "--job", job_id, "--output", output))
                return [printed, file_digests(output)]

        self.recorder.end(self.recorder.begin(kind, {"program": program, "name": name}), outcome)

    def _read_again(self, turn):
        self.recorder.end(self.recorder.begin("job again", turn), lambda: self._answer(turn))

    def _answer(self, turn):
        """Wait for a job, and return its result and the digests of its output files."""
        while True:
            try:
                job = self.cluster.job(self.job_ids[turn])
                result = job.result(keep_waiting=True)
                with tempfile.TemporaryDirectory(dir=self.folder) as output:
                    once_online(partial(job.fetch, output, keep_waiting=True))
                    return [result, file_digests(output)]
            except ClusterUnavailable:
                time.sleep(1)

    def _list_jobs(self):
        """Return the name and state of every job, once the last ones have stored their outputs."""
        deadline_s = time.monotonic() + OFFLINE_S
        while True:
            listed = [[job.name, job.state] for job in self.cluster.jobs()]
            if all(state != "finishing" for _, state in listed) or time.monotonic() > deadline_s:
                return listed
            time.sleep(1)

"""Create dashboard.png by running two jobs on a local cluster and taking a screenshot of the dashboard with Chromium.

Usage: python docs/pictures/make_dashboard.py
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT))

from tests.dashboard.browser import Browser  # noqa: E402

from tasksprint.cli.jobs.job_arguments import parse_job  # noqa: E402
from tasksprint.cli.jobs.run import show  # noqa: E402
from tasksprint.local.cluster import LocalCluster  # noqa: E402
from tasksprint.submitter.connection import ClusterConnection  # noqa: E402
from tasksprint.submitter.job_follower import new_job_id, submit  # noqa: E402

SURVEY = """
import time

from tasksprint import Node, Scheduler, task


class Survey(Scheduler, ordered=True):
    def init(self, args):
        seen = [self.start_task("observe") for _ in range(args["tiles"])]
        pairs = zip(seen, seen[3:] + seen[:3])
        clean = [self.start_task("clean", prerequisites=[one["image"], other["image"]]) for one, other in pairs]
        fits = [self.start_task("fit", prerequisites=[each["image"]]) for each in clean]
        self.map = self.start_task("merge", prerequisites=[each["image"] for each in fits])

    def task_done(self, task, values):
        if task == self.map:
            self.finish()


class Telescope(Node):
    def work(self, seconds):
        time.sleep(seconds * (0.4 + 1.2 * self.random.random()))
        return {"image": 1}

    @task
    def observe(self):
        return self.work(1.2)

    @task
    def clean(self, *images):
        return self.work(0.8)

    @task
    def fit(self, image):
        return self.work(1.9)

    @task
    def merge(self, *images):
        return self.work(1)
"""


async def main(target: Path) -> None:
    address: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def note(text: str) -> None:
        if text.startswith("dashboard: http") and not address.done():
            address.set_result(text.removeprefix("dashboard: "))

    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory) / "survey.py"
        program.write_text(SURVEY)
        async with LocalCluster(replicas=3, clients=4, slots=4, note=note) as cluster:
            show(cluster, note)
            connection = ClusterConnection(cluster.coordinators, cluster.identity)
            for tiles, name, owner in ((200, "survey-north", "anna"), (900, "survey-south", "ben")):
                job = parse_job(str(program), (f"tiles={tiles}",), seed=1)
                await submit(connection, new_job_id(), job.with_spec(name=name, owner=owner).spec, job.program)
            await asyncio.to_thread(take_screenshot, await address, target)
            await connection.close()


def take_screenshot(address: str, target: Path) -> None:
    page = Browser(1280, 800)
    try:
        page.open(address)
        page.until("document.querySelectorAll('.machine').length === 4")
        page.value("new Promise((done) => setTimeout(done, 50000))")
        page.resize(1280, page.value("Math.ceil(document.querySelector('main').getBoundingClientRect().bottom) + 16"))
        page.picture(target)
    finally:
        page.close()


if __name__ == "__main__":
    asyncio.run(main(ROOT / "docs" / "pictures" / "dashboard.png"))

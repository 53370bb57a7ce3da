"""The dashboard's web app: the page, JSON endpoints for the cluster, jobs and logs, and Prometheus metrics.

Once a job's task log on a client reaches 8 MiB, only failures are added to the list of tasks. A task's peak memory
includes the interpreter, but not child processes that have exited. It is unknown for very short tasks, outside Linux,
and if the node was killed or runs as another user.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator
from pathlib import Path
from typing import Any

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import GaugeMetricFamily, Metric
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from tasksprint.basics.names import is_id
from tasksprint.dashboard.call_list import ROWS_SHOWN
from tasksprint.dashboard.watch import State, Watcher
from tasksprint.submitter.errors import ClusterError

MACHINES_MAX = 100  # The maximum number of machines whose activity one request to /timeline can ask for.
SEARCH_CHARS = 200  # The maximum length of the text in a search for tasks. A longer text is truncated.
PAGES_DIGITS = 4
# How long /metrics waits for the leader. It must answer within Prometheus's default timeout of 10 s.
SCRAPE_S = 4.0
HERE = Path(__file__).parent
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",  # The address has a token.
    "Cache-Control": "no-store",
}
JOB_LABELS = ("job_id", "name")  # Prometheus reserves the label `job` for itself.
FILES = ("page.css", "page.js", "allocations.js", "job_detail.js", "shown.js", "timeline.js", "icon.svg")


def site(watch: Watcher, hosts: Collection[str]) -> Starlette:
    """Return the web app. It accepts only requests whose Host header is in `hosts`, to prevent DNS rebinding."""

    async def state(request: Request) -> Response:
        return Response(await watch.encoded(), media_type="application/json", headers=HEADERS)

    async def timeline(request: Request) -> Response:
        """Return the machines' activity that the page does not have yet.

        The query parameter `machines` is a list of CLIENT:MS pairs. MS is the time up to which the page already has
        that client's activity.
        """
        try:
            return JSONResponse(watch.timeline(_parse_times(request.query_params.get("machines", ""))), headers=HEADERS)
        except ValueError, OverflowError:
            error = "`machines` must be a list of CLIENT:MILLISECONDS"
            return JSONResponse({"error": error}, status_code=400, headers=HEADERS)

    async def job(request: Request) -> Response:
        return JSONResponse(await watch.job(_job(request)), headers=HEADERS)

    async def tasks(request: Request) -> Response:
        """Return the job's tasks that match the query parameter `search`.

        With `sort=memory`, the tasks with the highest peak memory come first. `pages` says how often the list has been
        continued, counted from 1.
        """
        text, order = request.query_params.get("search", ""), request.query_params.get("sort")
        pages = request.query_params.get("pages", "")[:PAGES_DIGITS]
        most = ROWS_SHOWN * (int(pages) if pages.isdecimal() else 1)
        found = await watch.tasks(_job(request), text[:SEARCH_CHARS], by_memory=order == "memory", most=most)
        return JSONResponse(found, headers=HEADERS)

    async def log(request: Request) -> Response:
        return JSONResponse({"log": await watch.printed(_job(request))}, headers=HEADERS)

    async def metrics(request: Request) -> Response:
        registry = CollectorRegistry()
        registry.register(Metrics(await watch.state_within(SCRAPE_S)))
        return PlainTextResponse(generate_latest(registry), headers=HEADERS)

    async def unanswered(request: Request, error: Exception) -> Response:
        return JSONResponse({"error": str(error)}, status_code=404, headers=HEADERS)

    routes = [Route("/", file(HERE / "page.html")), *(Route(f"/{name}", file(HERE / name)) for name in FILES)]
    routes += [Route("/state", state), Route("/timeline", timeline), Route("/metrics", metrics)]
    routes += [Route("/job/{job}", job), Route("/log/{job}", log), Route("/tasks/{job}", tasks)]
    checks = [Middleware(TrustedHostMiddleware, allowed_hosts=list(hosts)), Middleware(SameOrigin)]
    return Starlette(routes=routes, middleware=checks, exception_handlers={ClusterError: unanswered})


def _job(request: Request) -> str:
    """Return the job id in the URL. Raise ClusterError if it is malformed, without querying the cluster."""
    name: str = request.path_params["job"]
    if not is_id(name):
        raise ClusterError("this is not a valid job id")
    return name


def _parse_times(text: str) -> dict[str, int]:
    """Parse "CLIENT:MS,..." into a dict, ignoring entries beyond MACHINES_MAX."""
    pairs = (part.partition(":") for part in text.split(",")[:MACHINES_MAX] if part)
    return {client: int(moment) for client, _, moment in pairs}


def file(path: Path, headers: dict[str, str] = HEADERS) -> Callable[[Request], Awaitable[Response]]:
    """Return an endpoint that serves the file."""

    async def answer(request: Request) -> Response:
        return FileResponse(path, headers=headers)

    return answer


class SameOrigin:
    """ASGI middleware that rejects cross-origin requests."""

    def __init__(self, app: Any) -> None:
        self._app = app

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        headers = dict(scope.get("headers") or ())
        origin, host = headers.get(b"origin"), headers.get(b"host", b"")
        if scope["type"] == "http" and origin is not None and origin.partition(b"://")[2] != host:
            await PlainTextResponse("cross-origin requests are not allowed", status_code=403)(scope, receive, send)
            return
        await self._app(scope, receive, send)


class Metrics:
    """A Prometheus collector for the cluster's state."""

    def __init__(self, state: State) -> None:
        self._state = state

    def collect(self) -> Iterator[Metric]:
        state = self._state
        yield GaugeMetricFamily("tasksprint_up", "1 while the cluster answers", value=not state.get("trouble"))
        yield from self._coordinators(state["coordinators"])
        # The cluster does not answer. Omit the metrics of clients and jobs, since their last known values would be
        # mistaken for current ones.
        if state["trouble"]:
            return
        clients = state["cluster"]["clients"]
        jobs = [job for job in state["jobs"] if job["state"] in ("running", "finishing")]
        for name, meaning, value in (
            ("clients", "Clients that are alive", len(clients)),
            ("slots", "Total slots of all clients", _sum(clients, "slots")),
            ("slots_busy", "Slots that are running a task", sum(row["slots"] * (row["share"] or 0) for row in clients)),
            ("tasks_ready", "Tasks that are running or ready to run on clients", _sum(clients, "ready")),
            ("tasks_unfinished", "Tasks that have not ended", _sum(jobs, "tasks_running") + _sum(jobs, "tasks_queued")),
            ("jobs", "Jobs that have not ended", len(jobs)),
        ):
            yield GaugeMetricFamily(f"tasksprint_{name}", meaning, value=value)
        for field, meaning in (
            ("started", "Tasks started"),
            ("done", "Tasks done"),
            ("failed", "Tasks failed"),
            ("stalled", "1 if the job has work to do but no task has finished for several seconds"),
        ):
            metric = GaugeMetricFamily(f"tasksprint_job_{field}", f"{meaning}, per running job", labels=JOB_LABELS)
            for job in jobs:
                metric.add_metric([job["job"], job["name"]], job[field])
            yield metric
        yield from self._machines(clients)
        yield from scaling_metrics(state["cluster"].get("autoscaler", {}))

    def _coordinators(self, coordinators: list[State]) -> Iterator[Metric]:
        responding = [each["said"] for each in coordinators if each["said"]]
        for name, meaning, value in (
            ("coordinators", "Coordinators that answer", len(responding)),
            ("coordinators_known", "Coordinators that belong to the cluster", len(coordinators)),
            (
                "ballot",
                "The current Paxos ballot, which increases with each election",
                max((status["ballot"][0] for status in responding), default=0),
            ),
            (
                "has_leader",
                "1 while a coordinator answers that it leads",
                any(status["leading"] for status in responding),
            ),
        ):
            yield GaugeMetricFamily(f"tasksprint_{name}", meaning, value=value)
        behind = GaugeMetricFamily(
            "tasksprint_coordinator_behind",
            "Log entries by which the coordinator lags behind the most advanced one",
            labels=["address"],
        )
        for each in coordinators:
            if each["said"]:
                behind.add_metric([each["address"]], each["behind"])
        yield behind

    def _machines(self, clients: list[State]) -> Iterator[Metric]:
        for field, used, whole in (
            ("processor", "processor", ""), ("memory", "memory_used", "memory"), ("disk", "disk_used", "disk")
        ):  # fmt: skip
            metric = GaugeMetricFamily(
                f"tasksprint_machine_{field}",
                f"The fraction of the machine's {field} that is in use",
                labels=["machine", "client"],
            )
            for row in clients:
                load = row["load"]
                if load is not None:
                    metric.add_metric([load["name"], row["client"]], load[used] / ((load[whole] if whole else 0) or 1))
            yield metric


def _sum(rows: list[State], field: str) -> int:
    return sum(row[field] for row in rows)


# --- The autoscaler's metrics ---


def scaling_metrics(autoscaler: dict[str, Any]) -> Iterator[Metric]:
    """Yield the metrics for the autoscaler's status, which is empty if there is none. They are all 0 then."""
    for group, meaning in (
        ("live", "Allocations that have a live client"),
        ("pending", "Allocations that wait in the batch system's queue"),
        ("without_client", "Allocations that have started, but have no live client"),
    ):
        count = autoscaler.get("counts", {}).get(group, 0)
        yield GaugeMetricFamily(f"tasksprint_allocations_{group}", meaning, value=count)
    for name, field, meaning in (
        ("shortage", "why", "1 while the autoscaler has a reason for providing no more machines"),
        ("error", "error", "1 while the autoscaler's latest error is unresolved"),
    ):
        metric = GaugeMetricFamily(f"tasksprint_autoscaler_{name}", meaning, labels=[field])
        metric.add_metric([autoscaler.get(field, "")], bool(autoscaler.get(field)))
        yield metric

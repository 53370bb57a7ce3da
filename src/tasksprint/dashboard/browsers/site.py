"""The web app that turns browsers into clients.

Each open page receives the input for its nodes in a streaming HTTP response, and posts their output back.
"""

import asyncio
import contextlib
import secrets
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from pathlib import Path

import msgspec
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response, StreamingResponse
from starlette.routing import Route

from tasksprint.client.agent import Agent, Config
from tasksprint.dashboard.browsers.pages import Page, WorkerMessage
from tasksprint.dashboard.site import HEADERS, SameOrigin, file
from tasksprint.limits import MIB

CORES_MAX = 64
PAGES_MAX = 200
POST_BYTES = 4 * MIB  # The size limit of one POST from a page.
# The maximum number of protocol lines that may wait to be sent to a browser page. If the queue overflows, the page's
# client is stopped.
WAITING_LINES = 10_000
# If nothing has been sent to a browser page for this many seconds, an empty line is sent to check that the page is
# still connected.
KEEPALIVE_S = 5.0
HERE = Path(__file__).parent
# The HTTP headers for the web worker's script. The worker evaluates the text of the node program, so it needs
# `unsafe-eval`. The policy forbids all network requests.
WORKER_HEADERS = {**HEADERS, "Content-Security-Policy": "default-src 'none'; script-src 'unsafe-eval'"}

# A function that takes a data directory and a number of cores, and returns the configuration for a page's client.
ConfigFactory = Callable[[Path, int], Awaitable[Config]]


class Pages:
    """The browser pages that are currently open. Each has its own TaskSprint client in this process."""

    def __init__(self, folder: Path, make: ConfigFactory) -> None:
        self._folder, self._make = folder, make
        self._open: dict[str, Page] = {}
        self._closing: set[asyncio.Task[None]] = set()

    @property
    def count(self) -> int:
        return len(self._open)

    async def lines(self, cores: int) -> AsyncIterator[bytes]:
        """Start a client for a new page, and yield the lines to send to that page until the page or the client ends."""
        name = secrets.token_hex(16)
        folder = self._folder / name
        outbox: asyncio.Queue[bytes] = asyncio.Queue(WAITING_LINES)

        def send(line: bytes) -> None:
            try:
                outbox.put_nowait(line)
            except asyncio.QueueFull:
                # Only the page's client (`agent`) calls this function, so that client exists.
                assert agent is not None
                agent.end("the page has stopped reading")

        page, agent = Page(send), None
        folder.mkdir(parents=True, mode=0o700)
        try:
            agent = Agent(await self._make(folder, cores), processes=page)
            self._open[name] = page
            await agent.start()
            yield msgspec.json.encode({"page": name, "client": agent.id}) + b"\n"
            while not agent.ended.done():
                try:
                    async with asyncio.timeout(KEEPALIVE_S):
                        line = await outbox.get()
                except TimeoutError:
                    line = b"\n"
                if not line:
                    return
                yield line
        finally:
            self._open.pop(name, None)
            # Clean up in a separate asyncio task, because the current task may have been cancelled.
            closing = asyncio.create_task(self._close(agent, folder))
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    def receive(self, name: str, posted: list[WorkerMessage]) -> bool:
        """Deliver messages from a page. Return False if the page is unknown."""
        page = self._open.get(name)
        if page is None:
            return False
        for each in posted:
            page.receive(each)
        return True

    def end(self) -> None:
        """End the response stream of every page."""
        for page in self._open.values():
            page.send(b"")

    async def close(self) -> None:
        """Wait until every client has left the cluster."""
        await asyncio.gather(*self._closing)

    async def _close(self, agent: Agent | None, folder: Path) -> None:
        """Make the client leave the cluster, so that its tasks are reassigned immediately, and delete its data."""
        if agent is not None:
            agent.leave()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(KEEPALIVE_S):
                    await agent.ended
            await agent.close()
        shutil.rmtree(folder, ignore_errors=True)


def site(pages: Pages, hosts: Collection[str]) -> Starlette:
    """Return the web app. `hosts` are the accepted values of the Host header."""

    async def join(request: Request) -> Response:
        try:
            cores = min(max(int(request.query_params.get("cores", "1")), 1), CORES_MAX)
        except ValueError:
            return PlainTextResponse("`cores` must be an integer", status_code=400, headers=HEADERS)
        if pages.count >= PAGES_MAX:
            return PlainTextResponse(
                f"the limit of {PAGES_MAX} connected pages has been reached", status_code=503, headers=HEADERS
            )
        return StreamingResponse(pages.lines(cores), media_type="application/x-ndjson", headers=HEADERS)

    async def posted(request: Request) -> Response:
        if int(request.headers.get("content-length", POST_BYTES + 1)) > POST_BYTES:
            return PlainTextResponse(
                f"the request is larger than {POST_BYTES // MIB} MiB", status_code=413, headers=HEADERS
            )
        try:
            messages = msgspec.json.decode(await request.body(), type=list[WorkerMessage])
        except ClientDisconnect:  # The page has disconnected and will not read the response.
            return Response(status_code=400)
        except msgspec.DecodeError as error:
            return PlainTextResponse(str(error), status_code=400, headers=HEADERS)
        known = pages.receive(request.path_params["page"], messages)
        return Response(status_code=204 if known else 410, headers=HEADERS)

    routes = [
        Route("/", file(HERE / "page.html")), Route("/page.js", file(HERE / "page.js")),
        Route("/page.css", file(HERE / "page.css")), Route("/icon.svg", file(HERE.parent / "icon.svg")),
        Route("/worker.js", file(HERE / "worker.js", WORKER_HEADERS)),
        Route("/join", join, methods=["POST"]), Route("/said/{page}", posted, methods=["POST"]),
    ]  # fmt: skip
    checks = [Middleware(TrustedHostMiddleware, allowed_hosts=list(hosts)), Middleware(SameOrigin)]
    return Starlette(routes=routes, middleware=checks)

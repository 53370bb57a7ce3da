"""`tasksprint dashboard`: serve a read-only web page that shows the state of a cluster."""

from __future__ import annotations

import click

from tasksprint.cli.cluster_options import ClusterOptions, on_cluster
from tasksprint.cli.commands import Failure

DEFAULT_ADDRESS = "127.0.0.1:8650"
CONNECTIONS_MAX = 2_000  # The limit on concurrent HTTP connections. Further requests get status 503.


@click.command()
@on_cluster(or_own=True)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help=f"Address at which to serve the page.  [default: {DEFAULT_ADDRESS}, or a free port]",
)
def dashboard(cluster: ClusterOptions, listen: str | None) -> None:
    """Show a cluster's jobs, machines and coordinators in the browser, and serve /metrics for Prometheus.

    Anyone who can reach the address can see the page, so by default it is served only to this machine.
    """
    try:
        from tasksprint.cli.monitor.web_server import WebServer
        from tasksprint.dashboard.site import site
    except ModuleNotFoundError as error:
        raise Failure(f"the dashboard needs {error.name}: pip install 'tasksprint[dashboard]'", 2) from None
    from tasksprint.dashboard.watch import ClusterWatcher

    server = WebServer(listen or DEFAULT_ADDRESS, or_free=listen is None)

    async def work(connection: object) -> None:
        watch = ClusterWatcher(connection)  # type: ignore[arg-type]
        watch.why_ended = cluster.why_ended

        def stop() -> None:
            watch.why_ended = lambda: "the dashboard has been stopped"

        try:
            await server.serve(lambda hosts: site(watch, hosts), stop, limit_concurrency=CONNECTIONS_MAX)
        finally:
            watch.close()

    cluster.run(work)

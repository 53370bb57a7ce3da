"""`tasksprint run miner`: mine for the user's Bitcoin node on a temporary cluster on this machine."""

import asyncio
import json
import os
import tempfile
import time
from pathlib import Path
from typing import Any

import click

from tasksprint.api.connect import start_local
from tasksprint.api.jobs.miner import MinerCluster, miner_spec
from tasksprint.api.jobs.results import download, result_of
from tasksprint.cli.commands import Failure
from tasksprint.cli.jobs.run import cluster_options
from tasksprint.cli.process_exit import cancel_on_signal
from tasksprint.cli.shared_options import PathArgument
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.submitter.job_watch import Outcome
from tasksprint.submitter.new_jobs import new_job_id, submit

GROUP_OR_OTHER_BITS = 0o077  # The permission bits for the group and for other users.


@click.command(name="run miner")
@click.option(
    "--rpc-url",
    default="http://127.0.0.1:8332",
    show_default=True,
    metavar="URL",
    help="The RPC URL of the Bitcoin node.",
)
@click.option("--rpc-cookie", type=PathArgument(dir_okay=False), help="The Bitcoin node's cookie file.")
@click.option("--rpc-user", metavar="USER", help="The RPC user name. Requires --rpc-password-file.")
@click.option(
    "--rpc-password-file",
    type=PathArgument(dir_okay=False),
    help="A file with the RPC password, readable only by you.",
)
@click.option(
    "--address", required=True, metavar="ADDRESS", help="The Bitcoin address that receives the block rewards."
)
@click.option("--message", metavar="TEXT", help="The text to put in the coinbase transaction.  [default: TaskSprint]")
@click.option("--blocks", type=click.IntRange(1), help="Stop after this many accepted blocks.")
@click.option("--stop-after", type=click.FloatRange(0.1), metavar="SECONDS", help="Stop after this time.")
@click.option(
    "--max-age",
    type=click.FloatRange(1),
    metavar="SECONDS",
    help="Fetch a new block template when the current one is this old.  [default: 30]",
)
@click.option(
    "--harder",
    type=click.IntRange(0, 200),
    metavar="BITS",
    help="Make the search 2^BITS times harder than the network requires. On regtest, blocks are otherwise found "
    "instantly.",
)
@cluster_options
def miner(
    rpc_url: str,
    rpc_cookie: Path | None,
    rpc_user: str | None,
    rpc_password_file: Path | None,
    cluster: dict[str, Any],
    **options: Any,
) -> None:
    """Mine Bitcoin blocks for a full node, on a temporary cluster on this machine.

    \b
    tasksprint run miner --rpc-url http://127.0.0.1:18443 --rpc-cookie FILE --address ADDRESS
    tasksprint run miner --rpc-user NAME --rpc-password-file FILE --address ADDRESS --blocks 20

    A CPU will not find a block on mainnet. This is meant for regtest, signet, teaching and benchmarks.
    """
    import uvloop

    from tasksprint.apps.miner.command import InputError, checked, defaults

    rpc_settings = credentials(rpc_url, rpc_cookie, rpc_user, rpc_password_file)
    given = {name: value for name, value in options.items() if value is not None}
    try:
        arguments = checked({**defaults(given["address"]), **given})
    except InputError as error:
        raise Failure(str(error), 2) from None
    uvloop.run(mine(arguments, rpc_settings, cluster))


def credentials(url: str, cookie: Path | None, user: str | None, password_file: Path | None) -> dict[str, str]:
    """Return the RPC URL and the location of the credentials. The password or cookie itself stays in its file."""
    from tasksprint.apps.miner.rpc import Misconfigured, checked_url

    try:
        rpc_settings = {"url": checked_url(url)}
    except Misconfigured as error:
        raise Failure(str(error), 2) from None
    if (cookie is None) == (user is None) or (user is None) != (password_file is None):
        raise click.UsageError("give either --rpc-cookie, or --rpc-user and --rpc-password-file")
    if cookie is not None:
        return {**rpc_settings, "cookie": str(cookie.absolute())}
    assert user is not None and password_file is not None
    try:
        mode = password_file.stat().st_mode
    except OSError as error:
        raise Failure(f"cannot read {password_file}: {(error.strerror or '').lower()}", 2) from None
    if mode & GROUP_OR_OTHER_BITS:
        raise Failure(f"others can read {password_file}: chmod 600 it, and change the password if it matters", 2)
    return {**rpc_settings, "user": user, "password_file": str(password_file.absolute())}


@cancel_on_signal
async def mine(arguments: dict[str, Any], rpc_settings: dict[str, str], options: dict[str, Any]) -> None:
    """Start a local cluster, run the mining job on it, and display its progress and its summary."""
    from tasksprint.apps.miner.command import summary
    from tasksprint.apps.miner.rpc import VARIABLE
    from tasksprint.cli.apps.miner_display import MinerDisplay, follow_status

    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="tasksprint-", dir=temporary_parent()) as folder, MinerDisplay() as display:
        path = Path(folder) / "bitcoin.json"
        path.touch(mode=0o600)
        path.write_text(json.dumps(rpc_settings))
        os.environ[VARIABLE] = str(path)
        cluster = MinerCluster(label=arguments["label"], note=display.note, **options)
        async with start_local(cluster) as connection:

            async def work() -> Outcome:
                job_id = new_job_id()
                await submit(connection, job_id, miner_spec(arguments))
                status_task = asyncio.create_task(follow_status(connection, job_id, display))
                try:
                    return await download(connection, job_id, Path(folder), display)
                finally:
                    status_task.cancel()

            try:
                outcome = await cluster.unless_failed(asyncio.create_task(work()))
            except asyncio.CancelledError:  # Ctrl-C is the usual way to end a miner.
                display.note(display.text())
                raise
    for line in summary(result_of(outcome)):
        click.echo(line)
    click.echo(f"{time.monotonic() - began:.1f} s", err=True)

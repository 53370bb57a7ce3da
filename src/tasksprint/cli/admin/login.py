"""The command `login`, which makes a long-running cluster the default for the user's commands."""

import asyncio
from collections.abc import Sequence

import click

from tasksprint.api.admin import tokens
from tasksprint.cli.daemons.join_options import read_token
from tasksprint.cli.shared_options import addresses_option, parse_addresses
from tasksprint.submitter.errors import ClusterError, ClusterUnavailable


@click.command()
@click.argument("token", metavar="TOKEN")
@addresses_option("Addresses to try before those in the token, such as the local end of an SSH tunnel.")
def login(token: str, coordinators: str | None) -> None:
    """Make the cluster that issued TOKEN the default for your commands.

    TOKEN may also be the name of a file that contains the token, or - for standard input.
    """
    cluster, rights = log_in(token, parse_addresses(coordinators, "--coordinators") if coordinators else ())
    click.echo(f"commands go to cluster {cluster} from now on, {rights}", err=True)


def log_in(text: str, through: Sequence[str] = ()) -> tuple[str, str]:
    """Log in with a token argument, and return the name of its cluster and a description of the user's rights."""
    token = read_token(text, "submitter", "viewer")
    try:
        asyncio.run(tokens.log_in(token, through))
    except ClusterUnavailable as error:
        tunnel = f"run `ssh -L 7101:{token.addresses[0]} HOST`, and log in with --coordinators 127.0.0.1:7101"
        raise ClusterError(str(error) if through else f"{error} (if only SSH reaches the cluster, {tunnel})") from None
    claims = token.claims
    return token.cluster, "with all rights" if claims.role == "coordinator" else f"as {claims.role} {claims.bearer}"

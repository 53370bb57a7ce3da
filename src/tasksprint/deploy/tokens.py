"""The tokens with which the machines of a new cluster join it, and with which its user logs in."""

import asyncio
import secrets
import time
from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from tasksprint.basics.names import login_name
from tasksprint.deploy.errors import DeployError
from tasksprint.limits import TOKEN_LIFE_S
from tasksprint.wire import token as tokens
from tasksprint.wire.credentials import OWNERS_TOKEN

VOTERS_S, POLL_S = 5.0, 0.1  # The longest wait for new coordinators to become voters, and the interval of its checks.


def token_from_secret(
    cluster: str, secret: bytes, addresses: list[str], role: str = "coordinator", life_s: int = TOKEN_LIFE_S
) -> str:
    """Sign a token without contacting the cluster.

    A coordinator's token also grants every other role. A submitter's token is issued to the user of this process, as
    the cluster's owner.
    """
    user, prefix = (login_name(), OWNERS_TOKEN) if role == "submitter" else ("", "")
    claims = tokens.Claims(prefix + secrets.token_hex(4), role, int(time.time()) + life_s, user=user)
    return tokens.write(tokens.make_token(secret, cluster, claims, list(dict.fromkeys(addresses))))


async def replacement_token(coordinator_token: str, replaced_id: int) -> str:
    """Use a coordinator token to create a token whose holder replaces the coordinator `replaced_id`."""
    from tasksprint.submitter.join import admission

    token = tokens.read(coordinator_token)
    secret, members = await admission(token, "coordinator")
    claims = tokens.Claims(secrets.token_hex(4), "coordinator", int(time.time()) + TOKEN_LIFE_S, replaced_id)
    addresses = [member.address for member in members.table if member.address and member.id != replaced_id]
    return tokens.write(tokens.make_token(secret, token.cluster, claims, addresses))


def log_in(token: str, report: Callable[[str], None]) -> None:
    """Make the token's cluster this user's default, and wait until it is ready. Raises ClusterError."""
    from tasksprint.api.admin import tokens as admin

    try:
        parsed = tokens.read(token)
    except tokens.BadToken as error:
        raise DeployError(str(error)) from None
    asyncio.run(admin.log_in(parsed))
    try:
        asyncio.run(_wait_for_voters(parsed))
    except TimeoutError:
        report(
            f"tasksprint: not all coordinators have confirmed within {VOTERS_S:g} s that they vote, so the cluster may "
            "not yet survive the loss of one: check with `tasksprint members`"
        )


async def secret_of(coordinator_token: str) -> tuple[bytes, list[str]]:
    """Return a new cluster's secret and its coordinators' addresses, once they vote. Raises ClusterError."""
    from tasksprint.submitter.join import admission

    token = tokens.read(coordinator_token)
    with suppress(TimeoutError):  # The cluster works meanwhile.
        await _wait_for_voters(token)
    secret, members = await admission(token, "coordinator")
    return secret, [member.address for member in members.table if member.address]


async def _wait_for_voters(token: tokens.Token) -> None:
    """Wait until each coordinator that answers knows that the new ones vote. Raise TimeoutError after VOTERS_S.

    Until then, they cannot elect a leader without the first coordinator.
    """
    from tasksprint.paxos.membership import next_table
    from tasksprint.submitter.errors import ClusterError
    from tasksprint.submitter.join import admission

    async def wait_for(address: str, table_number: int) -> None:
        with suppress(ClusterError):
            while True:
                _, known = await admission(replace(token, addresses=[address]), "coordinator")
                is_promotion_due = next_table(known, [it.id for it in known.table]) is not None
                if known.number >= table_number and not is_promotion_due:
                    return
                await asyncio.sleep(POLL_S)

    with suppress(ClusterError):
        async with asyncio.timeout(VOTERS_S):
            _, members = await admission(token, "coordinator")
            await asyncio.gather(*(wait_for(member.address, members.number) for member in members.table))

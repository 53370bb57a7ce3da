"""The tokens with which the machines of a new cluster join it, and with which its user logs in."""

from __future__ import annotations

import asyncio
import secrets
import time

from tasksprint.basics.names import login_name
from tasksprint.deploy.errors import DeployError
from tasksprint.limits import TOKEN_LIFE_S
from tasksprint.wire import token as tokens


def token_from_secret(cluster: str, secret: bytes, addresses: list[str], role: str = "coordinator") -> str:
    """Sign a token that is valid for a day, without contacting the cluster.

    A coordinator's token also grants every other role. A submitter's token is issued to the user of this process.
    """
    user = login_name() if role == "submitter" else ""
    claims = tokens.Claims(secrets.token_hex(4), role, int(time.time()) + TOKEN_LIFE_S, user=user)
    return tokens.write(tokens.make_token(secret, cluster, claims, list(dict.fromkeys(addresses))))


async def replacement_token(coordinator_token: str, replaced_id: int) -> str:
    """Use a coordinator token to create a token whose holder replaces the coordinator `replaced_id`."""
    from tasksprint.submitter.join import admission

    token = tokens.read(coordinator_token)
    secret, members = await admission(token, "coordinator")
    claims = tokens.Claims(secrets.token_hex(4), "coordinator", int(time.time()) + TOKEN_LIFE_S, replaced_id)
    addresses = [member.address for member in members.table if member.address and member.id != replaced_id]
    return tokens.write(tokens.make_token(secret, token.cluster, claims, addresses))


def log_in(token: str) -> None:
    """Make the token's cluster the default for this user's commands. Raises ClusterError."""
    from tasksprint.api.admin import tokens as admin

    try:
        parsed = tokens.read(token)
    except tokens.BadToken as error:
        raise DeployError(str(error)) from None
    asyncio.run(admin.log_in(parsed))

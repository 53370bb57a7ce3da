"""Create, list and revoke the tokens with which machines and users join a cluster, and log in with one."""

import re
import secrets
import time
from collections.abc import Sequence

from msgspec.structs import replace

from tasksprint.api.admin.members import UNREACHABLE, find_member, list_members
from tasksprint.api.status import Row, printable_query
from tasksprint.basics.members import IssuedToken
from tasksprint.limits import TOKEN_LIFE_S
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.join import admission, change
from tasksprint.submitter.login import write_login
from tasksprint.wire import messages as wire
from tasksprint.wire import queries
from tasksprint.wire import token as tokens
from tasksprint.wire.credentials import OWNERS_TOKEN, is_pass

_FULL_ID = re.compile(f"({OWNERS_TOKEN})?[0-9a-f]{{8}}")


async def create_token(
    connection: ClusterConnection, role: str, valid_s: int, *, user: str = "", lasts_s: int = 0
) -> str:
    """Return a new token. Raises ClusterError unless the connection uses the cluster's secret.

    Parameters:
        role: The role in which the token's holder may join.
        valid_s: The number of seconds for which the token can be used to join. Zero means forever.
        user: The user who owns the jobs that the holder submits.
        lasts_s: The number of seconds for which the holder keeps its access after joining. Zero means until the token
            is revoked.
    """
    return await _issue(connection, role, valid_s, user=user, lasts_s=lasts_s)


async def create_replacement_token(connection: ClusterConnection, name_or_id: str) -> tuple[str, str]:
    """Return the name of a dead coordinator, and a token with which a new coordinator takes its place."""
    dead = find_member(await list_members(connection), name_or_id)
    if dead["state"] != UNREACHABLE:
        raise ClusterError(
            f"{dead['name']} is alive, and only a dead coordinator can be replaced; to move it, let a new one join and "
            f"then run `tasksprint members remove {dead['name']}`"
        )
    return dead["name"], await _issue(connection, "coordinator", TOKEN_LIFE_S, replaces=dead["id"])


async def _issue(
    connection: ClusterConnection, role: str, valid_s: int, *, replaces: int = 0, user: str = "", lasts_s: int = 0
) -> str:
    """Sign and return a token. Also record it in the cluster's list of tokens, if the cluster has such a list."""
    identity = connection.identity
    if is_pass(identity.secret):
        raise ClusterError(
            "making a token needs the cluster's secret: run this on a coordinator's machine, or after "
            "`tasksprint login` with a coordinator's token"
        )
    expires_s = int(time.time()) + valid_s if valid_s else 0
    claims = tokens.Claims(secrets.token_hex(4), role, expires_s, replaces, user=user, lasts_s=lasts_s)
    record = IssuedToken(claims.id, role, claims.bearer, int(time.time()), expires_s, lasts_s)
    await change(connection, lambda request: wire.ChangeMembers(request, 0, issued=record))
    # The leader records a coordinator's new address before the token, so the addresses are current only now.
    addresses = [row["address"] for row in await list_members(connection) if row["id"] != replaces]
    return tokens.write(tokens.make_token(identity.secret, identity.cluster, claims, addresses))


async def list_tokens(connection: ClusterConnection) -> list[Row]:
    """Return a row for each token that the cluster has recorded, oldest first.

    A row has the fields of `IssuedToken` and a `state`, which is "valid", "revoked" or "expired". An expired token can
    no longer be used to join, but machines and users that have already joined with it keep their access. A token that
    was signed without contacting the cluster is not recorded, so it is not listed.
    """
    answer = await printable_query(connection, queries.ListTokens())
    revoked, now_s = set(answer["revoked"]), time.time()
    return [
        {**row, "state": "revoked" if row["id"] in revoked else "expired" if 0 < row["expires_s"] < now_s else "valid"}
        for row in answer["tokens"]
    ]


async def revoke_token(connection: ClusterConnection, token_or_id: str) -> tuple[str, str]:
    """Invalidate a token, and disconnect all machines and users that joined with it.

    Parameters:
        token_or_id: A token, its id, or the beginning of the id of exactly one recorded token.

    Returns:
        The token's id and role. The role is empty for an id that the cluster has not recorded. Such an id is revoked
        too, because it may belong to a token that was signed without contacting the cluster.

    Raises:
        BadToken: `token_or_id` does not identify one token of this cluster.
    """
    if token_or_id.startswith(tokens.PREFIX):
        token, cluster = tokens.read(token_or_id), connection.identity.cluster
        if token.cluster != cluster:
            raise tokens.BadToken(f"this token is for cluster {token.cluster!r}, not {cluster!r}: nothing was revoked")
        token_id, role = token.claims.id, token.claims.role
    else:
        token_id, role = _find_token(await list_tokens(connection), token_or_id)
    await change(connection, lambda request: wire.ChangeMembers(request, 0, revoke=token_id))
    return token_id, role


def _find_token(listed: list[Row], prefix: str) -> tuple[str, str]:
    """Return the id and the role of the token whose id begins with `prefix`, as `revoke_token` describes them."""
    roles = {row["id"]: row["role"] for row in listed if prefix and row["id"].startswith(prefix)}
    if len(roles) > 1:
        raise tokens.BadToken(f"{prefix!r} matches the tokens {', '.join(roles)}: give more of the id")
    if roles:
        return roles.popitem()
    if not _FULL_ID.fullmatch(prefix):
        raise tokens.BadToken(
            f"{prefix!r} matches no token in `tasksprint token list`, so nothing was revoked: for an unlisted token, "
            "give the token itself or all 8 digits of its id"
        )
    return prefix, ""


async def revoke_user(connection: ClusterConnection, user: str) -> list[Row]:
    """Invalidate all tokens issued to a user so far, including those that the cluster has not recorded.

    Return the `list_tokens` rows of the user's recorded tokens.
    """
    listed = [row for row in await list_tokens(connection) if row["user"] == user]
    await change(connection, lambda request: wire.ChangeMembers(request, 0, revoke_user=user))
    return listed


async def log_in(token: tokens.Token, through: Sequence[str] = ()) -> None:
    """Exchange a token for a credential, and save the token's cluster as this user's default cluster.

    The addresses in `through`, such as the local end of a tunnel, are tried before the token's, now and later.
    """
    reachable = replace(token, addresses=list(dict.fromkeys([*through, *token.addresses])))
    secret, members = await admission(reachable, token.claims.role)
    addresses = [member.address for member in members.table if member.address]
    try:
        write_login(token.cluster, list(dict.fromkeys([*through, *addresses, *token.addresses])), secret)
    except OSError as error:
        raise ClusterError(f"cannot write {error.filename}: {error.strerror}") from None

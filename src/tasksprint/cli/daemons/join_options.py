"""The options with which coordinators and clients join a cluster: the token, and their own address."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from tasksprint.cli.commands import Failure
from tasksprint.limits import COORDINATOR_PORT
from tasksprint.names import host_of, is_loopback, is_unspecified

_logger = logging.getLogger(__name__)
_Command = TypeVar("_Command", bound=Callable[..., Any])


def join_option(role: str) -> Callable[[_Command], _Command]:
    return click.option(
        "--join",
        metavar="TOKEN",
        help=f"Join the token's cluster as a {role}. Give the token, a file that contains it, or - to read it from "
        "standard input. Only needed on the first start.",
    )


def address_options(command: _Command) -> _Command:
    listen = click.option(
        "--listen",
        metavar="HOST:PORT",
        help="The address to listen on.  [default: the local address that has a route to the cluster]",
    )
    advertise = click.option(
        "--advertise",
        metavar="HOST:PORT",
        help="The address that other machines should connect to, if it differs from --listen, as behind NAT or a "
        "proxy.",
    )
    return listen(advertise(command))


def read_token(text: str, *roles: str) -> Any:
    """Parse a token argument, which is a token, a file name, or "-" for standard input.

    Raises Failure if the token is invalid or grants none of the given roles.
    """
    from tasksprint.wire import token as tokens

    if text == "-":
        text = sys.stdin.readline()
    elif text.startswith(tokens.PREFIX):
        hide(text)
    elif Path(text).is_file():
        try:
            text = Path(text).read_text()
        except (OSError, ValueError) as error:
            raise Failure(f"{text} cannot be read: {error}") from None
    try:
        token = tokens.read(text)
    except tokens.BadToken as error:
        raise Failure(str(error)) from None
    if not set(roles) & set(tokens.MAY_BECOME[token.claims.role]):
        raise Failure(
            f"this token is for a {token.claims.role}, not a {roles[0]}: create a suitable one with "
            f"`tasksprint token --role {roles[0]}`"
        )
    return token


def hide(word: str) -> None:
    """Overwrite a secret in this process's command line, which all users of the machine can read. Linux only."""
    if sys.platform != "linux":
        return
    import ctypes

    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    begin, end = int(fields[45]), int(fields[46])  # The fields `arg_start` and `arg_end` of proc(5).
    if not 0 < begin < end:
        return  # The kernel does not expose the location of the arguments.
    offset = ctypes.string_at(begin, end - begin).find(word.encode())
    if offset >= 0:
        ctypes.memset(begin + offset, ord("x"), len(word.encode()))


def parse_listen(text: str) -> tuple[str, int]:
    from tasksprint.transport import LinkError, parse_address

    try:
        return parse_address(text)
    except LinkError as error:
        raise click.UsageError(f"--listen: {error}") from None


def choose_addresses(
    listen: str | None, advertise: str | None, others: list[str], port: int, *, may_move: bool
) -> tuple[tuple[str, int], str]:
    """Return the (host, port) to listen on, and the address to advertise. Raises UsageError.

    Parameters:
        listen: The value of --listen.
        advertise: The value of --advertise.
        others: The addresses of the cluster's coordinators.
        port: The port to use if --listen is not given. With port 0 in --listen, a new coordinator gets any port.
        may_move: Whether another port may be used if `port` is taken.
    """
    from tasksprint.cli.shared_options import parse_addresses
    from tasksprint.transport.addresses import ANYWHERE, free_port, own_host
    from tasksprint.transport.server import join_address

    own = own_host(host_of(others[0]) if others else ANYWHERE)
    host = own
    if listen is not None:
        host, wanted = parse_listen(listen)
        # Resolve port 0 to a free port now, because a coordinator must know its address before it listens.
        # A coordinator that restarts keeps its port if it can, because the others and the tokens name it.
        port = wanted or (port and free_port(host, 0 if may_move and port == COORDINATOR_PORT else port))
    elif may_move:
        port = free_port(host, port)
    advertised = join_address(own if is_unspecified(join_address(host, port)) else host, port)
    if advertise is not None:
        advertised = parse_addresses(advertise, "--advertise")[0]
        if "," in advertise or is_unspecified(advertised):
            example = join_address(own, port or 1)
            raise click.UsageError(
                f"--advertise: other machines cannot connect to {advertise}: give one specific address, such as "
                f"{example}"
            )
    if is_loopback(advertised) and any(not is_loopback(other) for other in others):
        raise click.UsageError(
            f"{host_of(advertised)} is reachable only from this machine, but the cluster runs on others: use "
            f"--listen with {own}, or --advertise HOST:PORT behind NAT"
        )
    is_detected = advertise is None and (listen is None or is_unspecified(join_address(host, port)))
    if is_detected and is_loopback(advertised) and not others:
        _logger.warning(
            "no network interface is up, so other machines cannot join at %(address)s: restart this coordinator when "
            "the network is up, or pass --listen 127.0.0.1:PORT if the cluster is for this machine only",
            {"address": advertised},
        )
    return (host, port), advertised

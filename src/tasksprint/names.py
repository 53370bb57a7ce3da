"""What ids, hashes and addresses look like.  They become names of folders, arguments of system calls and lines of logs.

They are checked where they enter the cluster, and again where a path is made of them: an id of `../../x` would
otherwise lead out of the folder, one with a NUL would raise in every coordinator.
"""

from __future__ import annotations

import re

from tasksprint.limits import ID_CHARS, NAME_CHARS

BROWSER = "browser"  # the label of a client in a page that anybody may have opened
ONLY = "only:"  # a client with the label `only:gpu` keeps itself for tasks that ask for `gpu`
MARKER = ".tasksprint-result"  # the file that tells a folder of results from a folder of the user's

_CONTROL = {code: "?" for code in (*range(32), *range(127, 160)) if chr(code) not in "\t\n"}
_ID = re.compile(f"[0-9A-Za-z][0-9A-Za-z_-]{{0,{ID_CHARS - 1}}}")
_HASH = re.compile("[0-9a-f]{64}")
_ADDRESS = re.compile(r"(?:[0-9A-Za-z._-]{1,253}|\[[0-9A-Za-z:.%_-]{1,100}\]):[0-9]{1,5}")


class BadName(ValueError):
    """No path is made of this."""


def is_id(text: str) -> bool:
    """Of a job or a client."""
    return _ID.fullmatch(text) is not None


def is_hash(text: str) -> bool:
    """SHA-256 in hexadecimal."""
    return _HASH.fullmatch(text) is not None


def is_address(text: str) -> bool:
    """`host:port`, or `[v6]:port`."""
    return _ADDRESS.fullmatch(text) is not None


def plain(text: str) -> str:
    """Fit for the terminal of somebody else: without the codes that clear it, or change its title."""
    return text.translate(_CONTROL)


def folder_name(id: str) -> str:
    """The id, to be a part of a path.  Raises BadName."""
    if not is_id(id):
        raise BadName(f"{id[:ID_CHARS]!r} is no id of a job")
    return id


def login_name() -> str:
    """Who started this process, as the system knows them; empty where it does not."""
    import getpass  # takes 7 ms, and few need it

    try:
        return getpass.getuser()[:NAME_CHARS]
    except (KeyError, OSError):  # a container's user may have a number alone
        return ""


def host_of(address: str) -> str:
    return address.rpartition(":")[0].removeprefix("[").removesuffix("]")


def is_loopback(address: str) -> bool:
    """Only processes of the same machine reach it."""
    host = host_of(address)
    return host in ("localhost", "::1") or host.startswith("127.")


def is_unspecified(address: str) -> bool:
    """It may be listened on, and is nobody's address."""
    return host_of(address) in ("", "0.0.0.0", "::", "0")

"""The releases that processes name in the handshake, and the errors for those that do not work together.

A job runs the code of the cluster's machines, so all of them must have the submitter's release or a later one.
An Executor needs the cluster's own release, because it must load the pickles that the workers return.
"""

from typing import Final

from tasksprint.limits import RELEASE

Release = tuple[int, int]
PREVIOUS: Final = (0, 8)  # The only earlier release whose processes can connect to ours.
UNNAMED: Final = (0, 6)  # Legacy: releases up to this one do not name themselves.


def shown(release: Release) -> str:
    return f"{release[0]}.{release[1]}"


def described(release: Release) -> str:
    return f"TaskSprint {shown(release)}{' or earlier' if release == UNNAMED else ''}"


def old_cluster(obstacle: str) -> str:
    """Return the error for a new job of this release, given what keeps the cluster from running it."""
    return f"this script or command has {described(RELEASE)}, but {obstacle}"


def old_coordinator(address: str, release: Release) -> str:
    return old_cluster(f"the coordinator at {address} has {described(release)}: upgrade the cluster")


def old_client(release: Release) -> str:
    return f"this client has {described(release)}, but the cluster has moved to {shown(RELEASE)}: upgrade the client"


def old_script(release: Release) -> str:
    return (
        f"this script has {described(release)}, but the cluster has {shown(RELEASE)}: upgrade TaskSprint where the "
        "script runs, and start it again. A named Executor keeps its calls, results and actors"
    )


def too_old(release: Release, *, is_dialer: bool) -> str:
    """Return why a connection is refused whose other side, the dialer or the acceptor, is older than PREVIOUS."""
    if is_dialer:
        return f"this process has {described(release)}, but the cluster has {shown(RELEASE)}: upgrade it"
    return f"this process has {described(RELEASE)}, but the cluster has {described(release)}: upgrade the cluster"

"""The errors of requests to a cluster."""


class ClusterError(Exception):
    """The cluster refused a request or could not carry it out. The message says what went wrong, and where."""


class ClusterUnavailable(ClusterError):
    """No coordinator answered in time. The request may or may not have taken effect."""


class NoSuchPiece(ClusterError):
    """A result has no piece with the requested key."""


class NotHeld(ClusterError):
    """No client holds the result at the moment, or none of the clients that hold it can be reached."""


class NotReached(NotHeld):
    """The cluster knows a client that holds the result, but fetching it from that client failed."""

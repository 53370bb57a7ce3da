"""Warrants, which prove to other clients that a client may read the results of a job.

The coordinators sign a warrant for each job that a client takes part in. A client that holds the cluster's secret needs
no warrants and receives none.
"""

from collections.abc import Callable

from tasksprint.transport import Link
from tasksprint.wire.credentials import CLIENT, Holder, is_warrant
from tasksprint.wire.messages import Warrant

KEPT = 1_000  # When more warrants than this are stored, the warrants of ended jobs are discarded.
# The maximum number of a peer's warrants that are remembered per connection. Forgetting them is harmless, because the
# peer presents its warrant again with each request.
SHOWN = 1_000


class Warrants(dict[str, bytes]):
    """The signatures of this client's own warrants, by job id."""

    def __init__(self, is_known: Callable[[str], bool]) -> None:
        """Start with no warrants. `is_known(job_id)` returns whether this client still takes part in a job."""
        super().__init__()
        self._is_known = is_known
        self._most = KEPT

    def store(self, warrant: Warrant) -> None:
        """Store a warrant that a coordinator has sent."""
        self[warrant.job_id] = warrant.signature
        if len(self) > self._most:
            for job_id in [each for each in self if each != warrant.job_id and not self._is_known(each)]:
                del self[job_id]
            self._most = KEPT + 2 * len(self)


class PresentedWarrants:
    """The valid warrants that the peer of one connection has presented."""

    def __init__(self, link: Link, proof: bytes) -> None:
        """Start with no warrants for the peer of `link`.

        `proof` is the cluster's secret or this client's credential. It provides the key with which warrants are
        verified.
        """
        self._bearer = link.bearer
        self._cluster_key = Holder(proof).cluster_key if self._bearer.role == CLIENT else b""
        self._jobs: set[str] = set()

    def add(self, warrant: Warrant) -> None:
        if self._cluster_key and is_warrant(warrant.signature, warrant.job_id, self._bearer.key, self._cluster_key):
            if len(self._jobs) >= SHOWN:
                self._jobs.clear()
            self._jobs.add(warrant.job_id)

    def covers(self, job_id: str) -> bool:
        return self._bearer.role != CLIENT or job_id in self._jobs

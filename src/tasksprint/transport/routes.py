"""Decides whether a connection may fall back to a relay, and through which coordinator. This module does no I/O.

The relay is for paths that a firewall or a tunnel closes. If this process has reached an address directly, a later
failure there is a fault of that peer. It is not relayed, so that the loss of many machines does not flood the leader.
"""

from collections.abc import Callable

RELAYED_KINDS = ("fetch", "submit")
ENTRY_KINDS = ("client", "submit")  # A coordinator that accepts one of these connections can relay others.
ENTRIES_MAX = 8
REACHED_MAX = 16_384
HEAD_START_MS = 250  # A relay is requested when TCP has not connected directly within this time.
RELAY_AGAIN_MS = 500  # The pause before a request that has failed is repeated.


def is_enabled() -> bool:
    """Return whether connections may be relayed. The simulator replaces this function in runs without relays."""
    return True


class Routes:
    """What one process has learned from its connections so far."""

    def __init__(self) -> None:
        self._entries: tuple[str, ...] = ()  # The coordinators that can relay, best first.
        self._reached: set[str] = set()
        self.head_start_ms = HEAD_START_MS
        # The unanswered requests for a relay: the function that gives one up, and the coordinator that was asked.
        self.requests: dict[Callable[[], None], str] = {}

    def entry_to(self, address: str, kind: str) -> str:
        """Return the coordinator through which a connection may be relayed, or "" if it must be direct."""
        return self._entries[0] if self._entries and kind in RELAYED_KINDS and address not in self._reached else ""

    def is_entry(self, address: str) -> bool:
        return address in self._entries

    def reached(self, address: str, kind: str) -> None:
        """Record a direct connection."""
        if not is_enabled():
            return
        if len(self._reached) >= REACHED_MAX:
            self._reached = set(self._entries)
        self._reached.add(address)
        if kind == "client":  # The coordinator may have lost power, and with it the requests, without a reset.
            for give_up in [give_up for give_up, entry in self.requests.items() if entry == address]:
                give_up()
        if kind in ENTRY_KINDS:
            self._entries = (address, *self._others(address))[:ENTRIES_MAX]
        elif kind == "fetch":
            self.head_start_ms = HEAD_START_MS

    def relayed(self) -> None:
        """Record that a connection needed the relay. The next one probably does too, so it asks at once."""
        self.head_start_ms = 0

    def entry_failed(self, address: str) -> None:
        self._entries = (*self._others(address), address)

    def _others(self, address: str) -> list[str]:
        return [entry for entry in self._entries if entry != address]

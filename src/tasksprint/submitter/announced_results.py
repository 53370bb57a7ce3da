"""Receives the results that clients send to a caller unasked, so that they are there when their calls' outcomes arrive.

`client.data.followers` is the clients' side. A result may belong to an attempt that the cluster never accepts, so the
oldest results are dropped at a limit. Whatever is missing here is fetched as usual.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict

from tasksprint.limits import ANNOUNCED_BYTES, MIB
from tasksprint.transfer.fetch import FetchRequest
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

HELD_BYTES = 64 * MIB
HELD_MAX = 4_096


class AnnouncedResults:
    """The announced pieces that the caller has not taken yet."""

    def __init__(self) -> None:
        self._pieces: OrderedDict[tuple[int, int, str], asyncio.Future[Piece | None]] = OrderedDict()
        self._bytes = 0  # The size of those in `_pieces` that have arrived.

    def expect(self, job_id: str, address: str, message: wire.Announcement) -> FetchRequest:
        """Return the fetch that receives an announced piece."""
        name = message.task, message.attempt, message.key
        self.take(*name)
        arrival = self._pieces[name] = asyncio.get_running_loop().create_future()

        def arrived(piece: Piece | None) -> None:
            if arrival.cancelled():
                return
            arrival.set_result(piece)
            if piece is not None and self._pieces.get(name) is arrival:
                self._bytes += piece.size
            while self._bytes > HELD_BYTES or len(self._pieces) > HELD_MAX:
                self.take(*next(iter(self._pieces)))

        return FetchRequest(
            make=lambda request: wire.Fetch(request, job_id, *name),
            address=address,
            on_piece=lambda digest, piece: arrived(piece),
            on_failed=lambda kind, reason: arrived(None),
            file=None,
            memory_bytes=ANNOUNCED_BYTES + 1,
        )

    def take(self, task: int, attempt: int, key: str) -> asyncio.Future[Piece | None] | None:
        """Return the future of a piece if it was announced. Its result is None if the transfer fails."""
        arrival = self._pieces.pop((task, attempt, key), None)
        if arrival is not None and arrival.done() and (piece := arrival.result()) is not None:
            self._bytes -= piece.size
        return arrival

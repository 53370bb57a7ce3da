"""Files of more than one message: they come in blocks, over one link or several, and are written where they belong.

A `LargeFile` outlives the supplier that it was begun with: what is here stays, and the next one is asked for the rest.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from tasksprint import limits
from tasksprint.transfer.plan import Damaged
from tasksprint.transport import Link
from tasksprint.wire import messages as wire
from tasksprint.wire.content import Checksum, Digest, Leaves

if TYPE_CHECKING:
    from tasksprint.transfer.fetch import Fetcher, Wanted

BLOCKS_A_STREAM = 2  # so that one is on its way while the next is asked for
SLOW_S, AFTER_SLOW_S = 0.02, 10.0  # after a write that took so long, a thread writes for a while
clock = time.perf_counter  # a simulation has its own


class Changed(Damaged):
    """The supplier has another file than the one that was begun."""


class Output:
    """An open file.  It closes when nobody has it any more, neither the loop nor a thread that still writes."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def reserve(self, at: int, size: int) -> None:
        """A file system that finds room for a whole block at once writes it faster."""
        with contextlib.suppress(OSError, AttributeError):  # not every system can; a full disk fails the write, too
            os.posix_fallocate(self._descriptor, at, size)

    def write(self, at: int, data: bytes | memoryview) -> None:
        """Raises OSError."""
        left = memoryview(data)
        while left:
            written = os.pwrite(self._descriptor, left, at)
            at, left = at + written, left[written:]

    def __del__(self) -> None:
        os.close(self._descriptor)


class LargeFile:
    def __init__(self, file: Path, header: wire.Piece, streams: int) -> None:
        self.file, self.size, self.streams = file, header.size, streams
        self.header = replace(header, data=b"")
        self._left = range(0, header.size, limits.BLOCK_BYTES)  # where blocks begin that nobody was asked for ...
        self._again: list[int] = []  # ... or that did not come, the first one last
        self.blocks: dict[int, Block] = {}  # by where they begin: those of which a part is here
        self._known = 0  # what is before that is in `check`
        self.check = Checksum() if header.checksum else Digest()
        self.output: Output | None = None
        self.error: OSError | None = None  # something could not be written
        self.on_written: Callable[[], None] = _nobody
        file.unlink(missing_ok=True)

    def open(self) -> None:
        """For the first supplier, or the next one.  Raises OSError."""
        self.output = Output(os.open(self.file, os.O_WRONLY | os.O_CREAT, 0o666))

    def next(self) -> int | None:
        """Where the next block begins that somebody is to be asked for."""
        if self._again:
            return self._again.pop()
        start, self._left = next(iter(self._left), None), self._left[1:]
        return start

    def give_up(self, blocks: Iterable[int]) -> None:
        """They did not come."""
        self._again = sorted([*self._again, *blocks], reverse=True)

    def is_whole(self) -> bool:
        """Raises Damaged, and OSError."""
        if self.error is not None:
            raise self.error
        while (block := self.blocks.get(self._known)) is not None and block.written == block.end:
            self.check.add(block.leaves.end())
            self._known = block.end
            del self.blocks[block.start]
        if self._known < self.size:
            return False
        if self.check.value() != (self.header.checksum or self.header.digest):
            raise Damaged(f"the {self.size} bytes that came have another digest than was announced")
        return True

    def close(self) -> None:
        """Nobody is asked for more; what is here is still written."""
        self.output, self.on_written = None, _nobody

    def discard(self) -> None:
        self.close()
        self.blocks.clear()  # they hold the file
        self.file.unlink(missing_ok=True)


def _nobody() -> None:
    """Waits for what is written."""


class Block:
    """What one request brings of it; after a break the next request brings the rest."""

    def __init__(self, large: LargeFile, start: int) -> None:
        self.large, self.start, self.end = large, start, min(start + limits.BLOCK_BYTES, large.size)
        self.at = start  # what was before that is here ...
        self.written = start  # ... or written and hashed
        self.leaves = Leaves(large.check.of_leaves)
        self.has_begun = False  # in this try

    def take(self, message: wire.Piece | wire.Chunk) -> int:
        """Where it belongs.  Raises Damaged."""
        large, at = self.large, self.at
        if isinstance(message, wire.Piece):
            if (message.size, message.digest, message.path) != (large.size, large.header.digest, ""):
                raise Changed("the supplier has another file, or offers to share it")
            if self.has_begun or message.offset != at:
                raise Damaged(f"byte {message.offset} came where byte {at} was asked for")
            self.has_begun = True
        elif not self.has_begun:
            raise Damaged("a chunk came before its header")
        if at + len(message.data) > self.end:
            raise Damaged(f"more came than the {self.end - self.start} bytes of a block")
        self.at += len(message.data)
        return at


Part = tuple[Block, Output, int, bytes | memoryview]  # what is to be written, and where


class Writer:
    """Writes and hashes what comes.

    The loop does it, which costs least.  But a busy disk may take a second for one chunk, and a client that waits for
    it counts as dead.  So after a write that took long a thread goes on for a while, and links from which more comes
    than it can write have to rest.
    """

    def __init__(self) -> None:
        self.resting: dict[Link, None] = {}  # nothing is read from them
        self._loop = asyncio.get_running_loop()
        self._waiting: list[Part] = []
        self._bytes = 0  # not written yet
        self._is_busy = False  # the thread
        self._slow_until_s = 0.0  # by the loop's clock

    def put(self, part: Part, link: Link | None) -> None:
        self._bytes += len(part[-1])
        if not self._is_busy and self._loop.time() >= self._slow_until_s:
            self._written([part], _write([part]))
            return
        self._waiting.append(part)
        if self._bytes > limits.UNWRITTEN_BYTES and link is not None and link not in self.resting:
            self.resting[link] = None
            link.pause_reading()
        self._go_on()

    def close(self) -> None:
        self._waiting.clear()

    def _go_on(self) -> None:
        if self._waiting and not self._is_busy:
            self._is_busy = True
            some, self._waiting = self._waiting, []
            work = self._loop.run_in_executor(None, _write, some)
            work.add_done_callback(lambda done: None if done.cancelled() else self._thread_has(some, done.result()))

    def _thread_has(self, some: list[Part], longest_s: float) -> None:
        self._is_busy = False
        self._go_on()
        self._written(some, longest_s)

    def _written(self, some: list[Part], longest_s: float) -> None:
        if longest_s > SLOW_S:
            self._slow_until_s = self._loop.time() + AFTER_SLOW_S
        for block, _, at, data in some:
            block.written = at + len(data)
            self._bytes -= len(data)
        if self.resting and self._bytes <= limits.UNWRITTEN_BYTES // 2:
            resting, self.resting = self.resting, {}
            for link in resting:
                link.resume_reading()
        for large in dict.fromkeys(block.large for block, *_ in some):
            large.on_written()


def _write(some: list[Part]) -> float:
    """How long the longest write took.  What cannot be written is told by `LargeFile.error`."""
    longest_s = 0.0
    for block, output, at, data in some:
        if block.large.error is not None:
            continue
        began_s = clock()
        try:
            if at == block.start:
                output.reserve(at, block.end - at)
            output.write(at, data)
        except OSError as error:
            block.large.error = error
        longest_s = max(longest_s, clock() - began_s)
        block.leaves.update(data)
    return longest_s


class LargeFetch:
    """Asks one supplier for what is missing, some blocks at a time."""

    def __init__(self, fetcher: Fetcher, whole: Wanted, large: LargeFile) -> None:
        """Raises OSError."""
        self.whole, self.large = whole, large
        self._fetcher = fetcher
        self._under_way: dict[int, Wanted] = {}  # by where the block begins
        self._loop = asyncio.get_running_loop()
        self._began_s = self._loop.time()
        large.open()
        large.on_written = self._look
        fetcher.large[self] = None

    def go_on(self) -> None:
        """Ask for the next blocks."""
        while len(self._under_way) < self.large.streams * BLOCKS_A_STREAM:
            wanted = self.next()
            if wanted is None:
                break
            self._fetcher.fetch(wanted)

    def next(self) -> Wanted | None:
        """The next block, which is to be asked for."""
        start = self.large.next()
        if start is None:
            return None
        block = self.large.blocks.setdefault(start, Block(self.large, start))
        busy = Counter(each.stream for each in self._under_way.values())
        stream = min(range(self.large.streams), key=lambda stream: busy[stream])
        wanted = self._under_way[start] = self.whole.part(
            make=lambda request: replace(self.whole.make(request), offset=block.at),
            stream=stream,
            tries=limits.FETCH_TRIES - 1 if stream else 0,  # a further link that fails is done without
            block=block,
            on_piece=lambda *_: self._came(start),
            on_failed=lambda kind, reason: self._failed(stream, kind, reason),
        )
        return wanted

    def _came(self, start: int) -> None:
        del self._under_way[start]
        self.go_on()

    def _look(self) -> None:
        """Something was written."""
        try:
            if not self.large.is_whole():
                return
        except (OSError, Damaged) as error:
            self._fetcher.failed(self.whole, error)
            return
        self.stop()
        self.whole.took_s = self._loop.time() - self._began_s
        self._fetcher.large_over(self)

    def _failed(self, stream: int, kind: str, reason: str) -> None:
        """A block does not come: the supplier is given up.  What is here stays for the next one."""
        if self.whole.fetch is not self:
            return
        if stream and kind == "unreachable":
            self.large.streams = 1
            self._give_up([start for start, wanted in self._under_way.items() if wanted.stream])
            self.go_on()
            return
        self.stop()
        self._fetcher.large_over(self, kind, reason)

    def _give_up(self, blocks: list[int]) -> None:
        for start in blocks:
            self._fetcher.stop(self._under_way.pop(start))
        self.large.give_up(blocks)

    def stop(self) -> None:
        self.whole.fetch = None
        self._fetcher.large.pop(self, None)
        self._give_up(list(self._under_way))
        self.large.close()

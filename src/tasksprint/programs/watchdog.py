"""A helper process that kills process groups at their deadlines, on behalf of `programs.deadlines`.

It reads lines of the form `GROUP SECONDS`. It runs as a standalone script and imports only a few standard modules, so
that it starts quickly.
"""

import os
import select
import signal
import time


def watchdog(descriptor: int) -> None:
    """Read lines of `GROUP SECONDS` from `descriptor`, and enforce these deadlines until the end of the input.

    SECONDS is a time on the monotonic clock, or 0 to remove the deadline of the process group GROUP.
    """
    ends: dict[int, float] = {}
    rest = b""
    while True:
        wait_s = max(0.0, min(ends.values()) - time.monotonic()) if ends else None
        # Read pending input before every kill, because a deadline may have been extended.
        if select.select([descriptor], [], [], wait_s)[0]:
            data = os.read(descriptor, 65_536)
            if not data:
                return
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                group, at_s = line.split()
                ends[int(group)] = float(at_s)
                if not float(at_s):
                    del ends[int(group)]
            continue
        for late in [group for group, at_s in ends.items() if at_s <= time.monotonic()]:
            del ends[late]
            try:
                os.killpg(late, signal.SIGKILL)
            except OSError:
                continue  # The group has already exited.


if __name__ == "__main__":
    watchdog(0)

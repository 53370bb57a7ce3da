"""Tests of the event loops for background threads."""

import os
import threading

from tasksprint.transport.background_loop import new_background_loop

SIZE = 1 << 20  # This is more than a pipe holds.


def test_closing_the_loop_does_not_cut_a_blocked_write_short():
    closing = threading.Thread(target=new_background_loop().close)
    reading, writing = os.pipe()
    with open(reading, "rb") as source:
        # The kernel releases a closed loop after a delay, and the write must still be blocked then.
        reader = threading.Timer(0.3, source.read)
        reader.start()
        closing.start()
        written = os.write(writing, bytes(SIZE))
        os.close(writing)
        reader.join()
    closing.join()
    assert written == SIZE

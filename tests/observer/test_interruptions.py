"""A signal interrupts a system call under the observer only if it does so without."""

import ctypes
import errno
import os
import select
import signal
import socket
import struct
import threading
import time
from functools import partial
from pathlib import Path

import pytest
from tests.observer.observed import forked, observed
from tests.waiting import wait_until

pytestmark = pytest.mark.skipif(os.uname()[::4] != ("Linux", "x86_64"), reason="needs Linux on x86-64")
library = ctypes.CDLL(None, use_errno=True)
MANY_BYTES = 4 << 20
PATIENT = struct.pack("ll", 600, 0)


def interrupted(wait, finish, number):
    """Return the result of `wait`. It gets a signal thrice while it sleeps, and then another thread calls `finish`."""
    thread, results, finished = threading.get_native_id(), [], []

    def is_asleep():
        status = Path(f"/proc/self/task/{thread}/status").read_text()
        call = Path(f"/proc/self/task/{thread}/syscall").read_text().split()[0]
        return results or ("State:\tS" in status and f"SigPnd:\t{0:016}" in status and call != "202")  # futex

    def disturb():
        for _ in range(3):
            wait_until(is_asleep)
            signal.pthread_kill(threading.main_thread().ident, number)
        wait_until(is_asleep)
        finished.append(finish())

    (other := threading.Thread(target=disturb, daemon=True)).start()
    results.append(result if (result := wait()) >= 0 else -ctypes.get_errno())
    if results[0] == MANY_BYTES:
        other.join()
        assert finished == [True]
    return results[0]


def sockets():
    pair = socket.socketpair()
    for option in socket.SO_RCVTIMEO, socket.SO_SNDTIMEO:
        pair[0].setsockopt(socket.SOL_SOCKET, option, PATIENT)
    return pair


def receiving(flags=0):
    mine, theirs = sockets()
    theirs.send(b"a" if flags else b"")
    buffer = ctypes.create_string_buffer(3)
    return lambda: library.recv(mine.fileno(), buffer, 3, flags), partial(theirs.send, b"bc")


def polling(timeout_ms):
    (mine, theirs), poller = sockets(), select.epoll()
    poller.register(mine, select.EPOLLIN)
    buffer = ctypes.create_string_buffer(99)
    return lambda: mine and library.epoll_wait(poller.fileno(), buffer, 1, timeout_ms), partial(theirs.send, b"a")


def waiting_for_a_signal():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
    wanted = struct.pack("Q120x", 1 << signal.SIGUSR2 - 1)
    send = partial(signal.pthread_kill, threading.get_ident(), signal.SIGUSR2)
    return partial(library.sigtimedwait, wanted, None, PATIENT), send


def writing():
    (reader, writer), data, received = os.pipe(), os.urandom(MANY_BYTES), bytearray()

    def read():
        while len(received) < MANY_BYTES:
            received.extend(os.read(reader, MANY_BYTES))
        return received == data

    return partial(library.write, writer, data, MANY_BYTES), read


WAITS = {
    "recv": (receiving, 2),
    "recv of all bytes": (partial(receiving, socket.MSG_WAITALL), 3),
    "epoll_wait": (partial(polling, -1), 1),
    "epoll_wait with a timeout": (partial(polling, 600_000), 1),
    "sigtimedwait": (waiting_for_a_signal, signal.SIGUSR2),
    "write": (writing, MANY_BYTES),
}


@pytest.mark.parametrize("number", [signal.SIGCHLD, signal.SIGWINCH, signal.SIGCONT, signal.SIGHUP])
@pytest.mark.parametrize("name", WAITS)
def test_an_ignored_signal_does_not_end_a_wait(name, number):
    def call():
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        signal.signal(signal.SIGWINCH, signal.SIG_DFL)
        return interrupted(*WAITS[name][0](), number)

    assert observed(call).value == forked(call) == WAITS[name][1]


@pytest.mark.parametrize(("name", "result"), [("epoll_wait", -errno.EINTR), ("recv of all bytes", 1)])
def test_a_signal_with_a_handler_still_does(name, result):
    def call():
        signal.signal(signal.SIGCHLD, lambda *_: None)
        return interrupted(*WAITS[name][0](), signal.SIGCHLD)

    assert observed(call).value == forked(call) == result


def test_a_write_to_a_pipe_that_is_closed_meanwhile_ends():
    def call():
        reader, writer = os.pipe()
        write = partial(library.write, writer, bytes(MANY_BYTES), MANY_BYTES)
        return interrupted(write, partial(os.close, reader), signal.SIGCHLD)

    assert 0 < observed(call).value == forked(call) < MANY_BYTES


@pytest.mark.parametrize("name", ["epoll_wait", "sigtimedwait"])
def test_a_timeout_comes_although_ignored_signals_never_stop(name):
    def call():
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        signal.setitimer(signal.ITIMER_REAL, 0.005, 0.005)
        poller = select.epoll()
        waits = {
            "epoll_wait": partial(library.epoll_wait, poller.fileno(), ctypes.create_string_buffer(99), 1, 100),
            "sigtimedwait": partial(library.sigtimedwait, bytes(128), None, struct.pack("ll", 0, 10**8)),
        }
        began_s, result = time.monotonic(), waits[name]()
        return result and -ctypes.get_errno(), time.monotonic() - began_s >= 0.1

    assert observed(call).value == (0 if name == "epoll_wait" else -errno.EAGAIN, True)

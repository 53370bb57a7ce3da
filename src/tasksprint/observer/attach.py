"""Starts the observer of this process."""

import gc
import os
import signal
import sys
import warnings
from contextlib import suppress
from typing import TYPE_CHECKING, NoReturn

from tasksprint.observer import muting
from tasksprint.observer.channel import Channel
from tasksprint.observer.places import Places
from tasksprint.observer.system_calls import MACHINES, Machine

if TYPE_CHECKING:
    from tasksprint.observer.tracer import Tracer

SWITCH = "TASKSPRINT_OBSERVER"  # With the value "off", no process is observed.
HINDERED = (
    "the call has started {}, which needs a privilege or traces other programs, and so cannot work under the observer: "
    "run it without resume= on a machine that shares the script's directory, or "
    f"set {SWITCH}=off on {{}}, and {{}}"
)
LISTING = "list the inputs with Executor(files=[...])"
_READY = b"ready"


class Unavailable(Exception):
    """This process cannot be observed. The message says why."""


def attach(places: Places) -> None:
    """Have this process observed for the rest of its life, through `muting.channel`. Raises Unavailable.

    If it is observed already, the first `places` stay in force.
    """
    if muting.channel is not None:
        return
    if os.environ.get(SWITCH) == "off":
        raise Unavailable(f"it has {SWITCH}=off")
    machine = MACHINES.get(os.uname().machine)
    if sys.platform != "linux" or machine is None or sys.maxsize < 1 << 32:
        raise Unavailable("that needs Linux on x86-64 or 64-bit ARM")
    try:
        muting.begin(_attach(machine, places))
    except (OSError, ImportError) as error:
        raise Unavailable(f"it does not allow tracing a process ({error})") from None


def _attach(machine: Machine, places: Places) -> Channel:
    from tasksprint.observer import kernel
    from tasksprint.observer.tracer import Tracer

    tracer = Tracer(os.getpid(), machine, places, channel := Channel())
    (answers, to_process), (permission, to_observer) = os.pipe(), os.pipe()
    with open(answers, "rb") as answer, open(to_observer, "wb", buffering=0) as permit:
        try:
            with warnings.catch_warnings(action="ignore"):  # The fork needs none of the other threads.
                if not (parent := os.fork()):
                    _observe(tracer, to_process, permission)
        finally:
            os.close(to_process)
            os.close(permission)
        os.waitpid(parent, 0)
        kernel.allow_tracer(int(answer.readline() or 0))
        permit.close()
        if (verdict := answer.read()) != _READY:
            raise OSError(verdict.decode() or "the observer has ended")
    kernel.install_filter(machine)
    return channel


def _observe(tracer: Tracer, answers: int, permission: int) -> NoReturn:
    """Become the observer. It is no child and in no group of the process, whose code must neither see nor kill it."""
    from tasksprint.observer import kernel

    try:
        if not os.fork():
            os.setsid()
            gc.disable()  # A finalizer of the process must not run here too.
            kernel.set_name(b"tasksprint-obs")
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            os.chdir("/")
            for each in {*map(int, os.listdir("/proc/self/fd"))} - {answers, permission}:
                with suppress(OSError):
                    os.close(each)
            with open(answers, "wb", buffering=0) as answer:
                answer.write(b"%d\n" % os.getpid())
                os.read(permission, 1)
                try:
                    tracer.seize()
                except OSError as error:
                    answer.write(str(error.strerror).encode())
                    raise
                answer.write(_READY)
            tracer.run()
    finally:
        os._exit(0)

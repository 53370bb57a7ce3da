"""A process that imports the modules of puppets once, and then forks a puppet on each request.

`python -m tasksprint.sim.lockstep.fork_server MODULE...` receives its requests on descriptor 3. The server runs none of
the puppets' code, so every puppet starts from the same state, whatever ran before it.
"""

import gc
import os
import signal
import sys
from contextlib import suppress
from importlib import import_module
from multiprocessing.connection import Connection
from multiprocessing.reduction import recv_handle

from tasksprint.sim.lockstep import standard_library
from tasksprint.sim.lockstep.messages import Launch
from tasksprint.sim.lockstep.puppet import simulator

DESCRIPTOR = 3


def serve(modules: list[str]) -> None:
    """Fork a puppet for each `Launch`, and end the puppet for each process id, until the simulator disconnects."""
    gc.disable()
    standard_library.install(simulator.time_us)
    for module in modules:
        with suppress(Exception):  # The puppet that needs the module imports it again, and reports the error.
            import_module(module)
    gc.freeze()
    connection, puppets = Connection(DESCRIPTOR), set()
    with suppress(EOFError, OSError):
        while True:
            request = connection.recv()
            if isinstance(request, Launch):
                puppets.add(pid := _fork(request, connection))
                connection.send(pid)
            else:
                puppets.remove(request)
                connection.send(_end(request))
    for pid in puppets:
        _end(pid)


def _fork(launch: Launch, connection: Connection) -> int:
    *streams, channel = descriptors = [recv_handle(connection) for _ in range(4)]
    if pid := os.fork():
        for descriptor in descriptors:
            os.close(descriptor)
        return pid
    os.setpgid(0, 0)
    connection.close()
    for number, descriptor in enumerate(streams):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.set_inheritable(channel, False)
    channel_connection = Connection(channel)
    # A copy of the channel in a forked child would hide the puppet's exit from the simulator.
    os.register_at_fork(after_in_child=channel_connection.close)
    simulator.run(launch, channel_connection)


def _end(pid: int) -> tuple[int, float]:
    """Kill a puppet and the processes that it has started. Return its exit code and its CPU time."""
    for kill in (os.killpg, os.kill):
        with suppress(ProcessLookupError, PermissionError):
            kill(pid, signal.SIGKILL)
    _, status, usage = os.wait4(pid, 0)
    return os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime


if __name__ == "__main__":
    serve(sys.argv[1:])
    os._exit(0)

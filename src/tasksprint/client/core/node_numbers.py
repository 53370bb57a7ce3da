"""Numbers the nodes of a job across its machines, because programs seed their workers by number or by process id.

The coordinators number the sessions of clients that join a job (`JobInfo.machine`), and each client counts the nodes
that it starts for the job. That pair gives a node its *serial*, so no client has to ask for one.
"""

from math import isqrt
from zlib import crc32

BLOCK = 64  # So many nodes of a machine have consecutive serials.


def serial(machine: int, started: int) -> int:
    """Return a number from 0 that no other pair has. `machine` counts from 1, and `started` from 0.

    The pairs of a machine and a block are ordered by their product. That keeps the result small, both for many
    machines and for many replaced nodes.
    """
    block, place = divmod(started, BLOCK)
    product = machine * (block + 1)
    root = isqrt(product - 1)
    smaller = 2 * sum((product - 1) // each for each in range(1, root + 1)) - root * root  # Dirichlet's hyperbola.
    return (smaller + sum(product % each == 0 for each in range(1, machine))) * BLOCK + place


def pid_key(job_id: str, serial: int) -> int:
    """Return the key of a node's process id (`programs.own_pid`). The jobs of one machine should not compete."""
    return crc32(job_id.encode()) + serial

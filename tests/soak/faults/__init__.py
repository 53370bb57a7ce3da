"""The faults, and the order in which they are applied.

A fault is a context manager that takes an `Injector`. It breaks something, yields an `Applied`, and heals the cluster
when it is left.
"""

from tests.soak.faults import administration, network, processes, storage

# Faults that may be in force together. They are applied in this order, so that no fault needs a host that is off.
COMBINABLE = (
    network.partition, network.cut, storage.full, storage.damage, processes.pause, processes.flap, processes.kill,
    processes.kill_host, processes.kill_all, processes.power, processes.power_all,
)  # fmt: skip
# Faults that lose a directory's contents. A second fault may only delay the recovery, so it must be one of DELAYS.
LOSSES = (storage.wipe, storage.roll_back_copy, storage.roll_back_client)
DELAYS = (network.partition, network.cut, processes.pause)
# Faults that are applied alone. A disk that was rolled back in place needs all other coordinators to answer.
SOLITARY = (
    storage.roll_back_in_place, processes.outage, processes.move,
    administration.drain, administration.grow, administration.replace, administration.upgrade,
)  # fmt: skip
FAULTS = {fault.__name__: fault for fault in (*COMBINABLE, *LOSSES, *SOLITARY)}
# These faults have many variants, so they are chosen more often.
WEIGHTS = {network.partition: 3, processes.kill: 2, processes.pause: 2}
PAIR_SHARE = 0.4


def schedule(random, names):
    """Yield the faults of each round. Every named fault has its turn before any has a second one."""
    chosen = [fault for name, fault in FAULTS.items() if name in names]
    deck = [fault for fault in chosen for _ in range(WEIGHTS.get(fault, 1))]
    while True:
        random.shuffle(deck)
        for fault in deck:
            partners = [other for other in chosen if can_combine(fault, other)]
            second = [random.choice(partners)] if partners and random.random() < PAIR_SHARE else []
            yield sorted([fault, *second], key=chosen.index)


def can_combine(one, other):
    if one in LOSSES or other in LOSSES:
        return one in DELAYS or other in DELAYS
    if {one, other} == {processes.power, processes.power_all}:  # A host cannot be turned off twice.
        return False
    return one is not other and one in COMBINABLE and other in COMBINABLE

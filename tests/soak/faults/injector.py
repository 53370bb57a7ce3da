"""What the faults share: the site, the random choices, and the memory of earlier faults."""

import time
from dataclasses import dataclass

# The time that the cluster gets to replace a client's copies of the outputs of ended jobs. It begins after a minute.
NEW_COPIES_S = 150


@dataclass
class Applied:
    """A fault that is in force."""

    description: str
    work_continues: bool = True  # Whether it leaves a majority of the coordinators and a client.
    may_wait: tuple[str, ...] = ()  # The workloads that need not continue even so.


class Injector:
    def __init__(self, site, random, folder):
        self.site, self.random, self.folder = site, random, folder
        self.snapshots = {}  # An earlier copy of each daemon's data directory.
        self.moves = self.upgrades = 0
        self._loser, self._lost_s = None, 0.0  # The client that last lost data, and when.

    def sleep(self, least_s, most_s):
        time.sleep(self.random.uniform(least_s, most_s) * self.site.slow)

    def coordinator(self):
        return self.random.choice([self.site.leader, *self.site.coordinators])

    def daemon(self):
        """Choose any daemon, and the leader most often."""
        return self.random.choice([self.site.leader] * 2 + self.site.daemons)

    def client_to_lose_data(self):
        """Choose a client whose data may be destroyed. Outputs have two copies, so two clients in a row must not be."""
        client = self.random.choice(self.site.clients)
        if self._loser is None or time.monotonic() > self._lost_s + NEW_COPIES_S:
            self._loser = client
        self._lost_s = time.monotonic()
        return self._loser

    def label(self, daemon):
        return f"{daemon.name} (the leader)" if daemon is self.site.leader else daemon.name

"""The cluster under test: three coordinators and three clients on five virtual hosts, one of which has both.

Two more hosts take temporary coordinators, and the user's script and commands have a host of their own. All traffic
stays in the network namespaces of these hosts. The cluster is built and observed only through the command line.
"""

import contextlib
import json
import re
import shutil
from functools import partial

import psutil
from tests import waiting
from tests.machines import hosts
from tests.soak.daemons import Daemon
from tests.soak.disks import Disk

from tasksprint.limits import CLIENT_TIMEOUT_MS, ELECTION_MS

COORDINATORS, CLIENTS, SPARES = "abc", "cde", "fg"
TIMEOUT_S = 180  # The limit for a command, and for a step of a repair.
OUTPUTS_QUOTA = "50M"  # Beyond this total size, the oldest outputs of ended jobs are deleted.
ENTRIES_BEHIND = 200  # A coordinator that lags by fewer log entries counts as caught up.

wait_until = partial(waiting.wait_until, timeout_s=TIMEOUT_S)


def unsupported_reason():
    """Return why the soak test cannot run on this machine, or "" if it can."""
    return hosts.unsupported_reason() or ("" if shutil.which("nft") else "nft is not installed")


class Site:
    def __init__(self, network, folder, slow):
        """Create the hosts. `slow` multiplies the cluster's timeouts."""
        self.slow = slow
        roles = [("coordinator", name) for name in COORDINATORS + SPARES] + [("client", name) for name in CLIENTS]
        # A host sees only the disks that were mounted before it started.
        disks = [Disk(network.switch, folder / "disks" / f"{role}-{name}") for role, name in roles]
        self.hosts = [network.host(name) for name in sorted({*COORDINATORS, *CLIENTS})]
        for name in SPARES:
            network.host(name)
        self.user = network.host("user")
        self.every_host = list(network.hosts.values())
        options = {
            "coordinator": ["--client-timeout", f"{CLIENT_TIMEOUT_MS / 1000 * slow}"] if slow != 1 else [],
            "client": ["--slots", "2", "--nice", "0"],
        }
        daemons = [
            Daemon(role, network.hosts[name], disk, folder / f"{role}-{name}.log", options[role])
            for (role, name), disk in zip(roles, disks, strict=True)
        ]
        self.spares = [each for each in daemons if each.host.name in SPARES]
        self.daemons = [each for each in daemons if each not in self.spares]
        self.coordinators = [each for each in self.daemons if each.role == "coordinator"]
        self.clients = [each for each in self.daemons if each.role == "client"]
        self.leader = self.coordinators[0]  # The leader when the cluster was last found whole.
        self.tokens = {}

    def form_cluster(self):
        first, *others = self.daemons
        first.start()
        wait_until(lambda: "tasksprint login " in first.log.read_text(), "the first coordinator prints its tokens")
        self.tokens = dict(re.findall(r"tasksprint (coordinator|client) --join (\S+)", first.log.read_text()))
        self.user.run("tasksprint", "login", self.tokens["coordinator"], timeout_s=TIMEOUT_S)
        self.command("keep", "--size", OUTPUTS_QUOTA)
        if self.slow != 1:
            self.command("members", "election-time", f"{ELECTION_MS / 1000 * self.slow}")
        for daemon in others:
            daemon.start(self.tokens[daemon.role])
        wait_until(self.is_whole, "the cluster has formed")
        self.renew_tokens()

    def renew_tokens(self):
        """Create tokens that name the coordinators' current addresses."""
        self.tokens = {role: self.command("token", "--role", role).strip() for role in self.tokens}

    # --- Commands ---

    def command(self, name, *words):
        """Run a command as the user, and return its output. Raises AssertionError if it fails."""
        return self.user.run("tasksprint", name, "--timeout", f"{TIMEOUT_S}", *words, timeout_s=2 * TIMEOUT_S).stdout

    def status(self):
        return json.loads(self.command("status", "--json"))

    def member(self, daemon):
        """Return the leader's row for the coordinator at this daemon's address, or None."""
        rows = json.loads(self.command("members", "--json"))
        return next((row for row in rows if row["host"] == daemon.host.address), None)

    def is_whole(self, spares=()):
        """Return whether exactly the expected coordinators vote and are up to date, and every client is alive."""
        status = self.status()
        members = status["cluster"]["coordinator"]["members"]
        expected = {each.host.address: each for each in (*self.coordinators, *spares)}
        if sorted(row["host"] for row in members) != sorted(expected):
            return False
        for row in members:
            own = status["coordinators"].get(row["address"])
            if row["state"] not in ("leads", "votes") or row["lag"] >= ENTRIES_BEHIND or not own or own["waits"]:
                return False
            if row["state"] == "leads":
                self.leader = expected[row["host"]]
        alive = [row["address"].split(":")[0] for row in status["cluster"]["clients"]]
        return sorted(alive) == sorted(each.host.address for each in self.clients)

    # --- Hosts ---

    def daemons_on(self, hosts):
        return [each for each in self.daemons if each.host in hosts]

    def programs(self):
        """Return the command lines of the processes on the cluster's hosts."""
        found = []
        for process in (process for host in self.every_host if host is not self.user for process in host.running()):
            with contextlib.suppress(psutil.Error):
                found.append(" ".join(process.cmdline()))
        return [words for words in found if words]  # A zombie has no command line.

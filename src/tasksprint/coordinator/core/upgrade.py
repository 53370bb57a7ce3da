"""Decides when the cluster moves to the rules of this release, and holds back the jobs that need them.

The leader logs the new rules once every coordinator and every live client has this release. From then on, daemons of
earlier releases are refused. So the rules in force tell whether every machine can run a job of this release.

A cluster is never served under rules before OLDEST_SERVED. Its first leader of this release moves it there at once,
whether or not the other coordinators answer, and those of earlier releases then exit.

A leader of this release opens no job for an Executor of an earlier one, even before the rules have moved, because any
client may have this release by the time a call runs. An Executor that only reconnects keeps its job.
"""

from tasksprint.basics import releases
from tasksprint.basics.names import host_of
from tasksprint.basics.releases import Release
from tasksprint.limits import RELEASE
from tasksprint.paxos import Replica
from tasksprint.stored_names import CALLS_NODE
from tasksprint.view import Machine
from tasksprint.view.operations import NewRules
from tasksprint.view.rules import RULES
from tasksprint.wire.messages import OpenCalls

OLDEST_SERVED = 11  # The rules of the previous release.
GATHER_MS = 5_000  # How long a new leader waits to hear from the daemons whose release it does not know.
HOSTS_NAMED = 5


class Upgrade:
    """What one coordinator knows about the releases of the other daemons."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.rules: dict[int, int] = {}  # The newest version of the rules that each other coordinator has announced.
        self._releases: dict[int, Release] = {}  # By connection.
        self._clients: dict[int, str] = {}  # The id of the client on each connection of that kind.
        self._old: dict[str, Release] = {}  # The clients of earlier releases, which may be reconnecting.
        self._gathered_ms = 0

    def link_opened(self, link: int, release: Release, client: str) -> None:
        """Record a new connection. `client` is empty for a submitter."""
        self._releases[link] = release
        if client:
            self._clients[link] = client
            self._old.pop(client, None)
            if release < RELEASE:
                self._old[client] = release

    def link_closed(self, link: int, machine: Machine) -> None:
        self._releases.pop(link, None)
        client = self._clients.pop(link, "")
        if client not in machine.world.live_clients:
            self._old.pop(client, None)

    def client_releases(self) -> dict[str, str]:
        """Return the release of each connected client, for the status."""
        return {client: releases.shown(self._releases[link]) for link, client in self._clients.items()}

    def first_rules(self, machine: Machine, now_ms: int) -> list[NewRules]:
        """Return what a new leader logs together with its Begin operation. A new cluster starts with the new rules."""
        self._gathered_ms = now_ms + GATHER_MS
        wanted = OLDEST_SERVED if self._replica.length else self._supported(machine, unknown=RULES.newest)
        return [NewRules(wanted)] if wanted > machine.rules else []

    def newer_rules(self, machine: Machine, now_ms: int) -> list[NewRules]:
        """Return an operation that upgrades the rules, if all daemons support a newer version."""
        wanted = self._supported(machine, unknown=OLDEST_SERVED)
        if wanted <= machine.rules or self._old_clients(machine):
            return []
        has_heard_all = machine.world.live_clients.keys() <= set(self._clients.values())
        return [NewRules(wanted)] if has_heard_all or now_ms >= self._gathered_ms else []

    def must_wait(self, link: int, machine: Machine) -> bool:
        """Return whether a new job from this connection needs rules that are not in force yet."""
        return machine.rules < RULES.newest and self._releases.get(link, releases.PREVIOUS) >= RELEASE

    def script_refusal(self, link: int, message: OpenCalls) -> str:
        """Return why the script on this connection may neither start nor take over a job, or ""."""
        release = self._releases.get(link, RELEASE)
        is_refused = release < RELEASE and not message.reconnecting and CALLS_NODE in message.spec.node
        return releases.old_script(release) if is_refused else ""

    def refusal(self, machine: Machine, now_ms: int) -> str:
        """Return why the new rules will not take effect by themselves, or "" if they still may."""
        if old := self._old_clients(machine):
            hosts = ", ".join(sorted({host_of(machine.world.clients[name].address) for name in old})[:HOSTS_NAMED])
            release = releases.described(min(old.values()))
            return releases.old_cluster(f"the cluster has {release} on {hosts}: upgrade or stop the clients there")
        for member in self._replica.membership.last.table:
            if member.id == self._replica.id:
                continue
            if self.rules.get(member.id, RULES.newest) < RULES.newest:
                return releases.old_coordinator(member.address, releases.PREVIOUS)
            if member.id not in self.rules and now_ms >= self._gathered_ms:
                return releases.old_cluster(
                    f"the coordinator at {member.address} has not answered since the cluster had "
                    f"{releases.described(releases.PREVIOUS)}: start it with this release, or run `tasksprint members "
                    f"remove {member.name}`"
                )
        return ""

    def _old_clients(self, machine: Machine) -> dict[str, Release]:
        return {name: release for name, release in self._old.items() if name in machine.world.live_clients}

    def _supported(self, machine: Machine, unknown: int) -> int:
        """Return the newest rules of all coordinators. `unknown` stands for those that have not announced theirs."""
        known = {**self.rules, self._replica.id: machine.rulebook.newest}
        common = min(known.get(member.id, unknown) for member in self._replica.membership.last.table)
        return max(version for version in machine.rulebook.versions if version <= max(common, OLDEST_SERVED))

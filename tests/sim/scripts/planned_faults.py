"""A simulated cluster whose only faults are those that a test has planned for named events."""

import signal

from tasksprint.sim.executors import node_host
from tasksprint.sim.participants.clients import SimulatedClient
from tasksprint.sim.scenarios.user_script import UserScriptCluster
from tasksprint.wire.messages import DrainClient

LEADER = "the leader"


def crash(machine):
    """Kill a client or the leader. It stays down until `restart`."""
    return lambda cluster: cluster.host(machine).kill()


def restart(machine):
    return lambda cluster: cluster.host(machine).start()


def later(seconds, fault):
    return lambda cluster: cluster.world.after(seconds * 1_000_000, fault, cluster)


def stall(machine, seconds):
    """Suspend a client, as an overloaded host would. Its nodes continue."""
    return lambda cluster: cluster.host(machine).pause(seconds * 1_000_000)


def kill_nodes(machine):
    """Kill a client's nodes, and leave the client running."""

    def act(cluster):
        name = cluster.host(machine).name
        nodes = [node.process for node in cluster.programs._nodes if node.process.machine == name and node.process.runs]
        assert nodes, f"{name} has no node"
        for node in nodes:
            node.signal(signal.SIGKILL)

    return act


def drain(machine):
    """Drain a client. It stays down after it has left."""

    def act(cluster):
        leader, name = cluster.host(LEADER), cluster.host(machine).name
        cluster.host(machine).ended = lambda reason: None

        def ask():
            leader.server.core.message(0, DrainClient(0, name, True), leader.server.now_ms())
            leader.server.turns.soon()

        leader.loop.outside(ask)

    return act


class PlannedFaults(UserScriptCluster):
    """Runs a script on the clients "client-1", "client-2" and so on, each of which has its name as a label."""

    def __init__(self, world, script, plan, coordinators):
        self.plan, self._coordinator_count = dict(plan), coordinators
        self.events = []  # The name and the machine of each event.
        super().__init__(world, script, None, has_faults=False)

    def host(self, name):
        """Return a client by its name, the leader, or the client on which the event `name` last happened."""
        if name == LEADER:
            return next(host for host in self.coordinators.values() if host.leads)
        name = dict(self.events).get(name, name)
        clients = {client.name: client for client in self.clients}
        assert name in clients, f"a fault needs one of the clients {list(clients)}, and not {name!r}"
        return clients[name]

    def add_client(self, *, start=True):
        name = f"client-{len(self.clients) + 1}"
        client = SimulatedClient(self, name, self.folder / name)
        client.slots, client.labels, client.mean_us = self._user_script.slots, [name], 100
        client.wiped_per_mille = 0
        self.clients.append(client)

    def _count_coordinators(self):
        return self._coordinator_count

    def _prepare(self, patch):
        def on_event(node, name):
            self._happened(name, node.process.machine)

        self._prepare_puppets(patch)  # Unlike in a user's simulation, the limit of client deaths holds.
        patch.set(node_host, "_Node", type("Node", (node_host._Node,), {"_on_event": on_event}))

    def _await_ends(self):
        self.script.handlers["event"] = lambda name: self._happened(name, "script")
        super()._await_ends()

    def _happened(self, name, machine):
        self.events.append((name, machine))
        faults = self.plan.pop(name, [])
        for fault in faults if isinstance(faults, list) else [faults]:
            self.world.after(0, fault, self)  # A process must not be killed in the middle of its own step.

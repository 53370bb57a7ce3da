"""Faults that drop packets between hosts."""

from contextlib import contextmanager

from tests.soak.faults.injector import Applied


def both_ways(these, those):
    return {pair for one in these for other in those for pair in ((one, other), (other, one))}


@contextmanager
def dropped(pairs):
    """Drop the packets from the first host of each pair to the second."""
    pairs = [(source, target) for source, target in pairs if source is not target]
    targets = {target for _, target in pairs}
    for host in targets:
        sources = ", ".join(source.address for source, target in pairs if target is host)
        chain = f"type filter hook input priority 0; ip saddr {{ {sources} }} drop;"
        host.run("nft", f"table ip cut {{ chain input {{ {chain} }}; }}")
    yield
    for host in targets:
        host.run("nft", "flush ruleset")


@contextmanager
def cut(injector):
    """Cut the link between any two hosts, in one direction or in both."""
    source, target = injector.random.sample(injector.site.hosts, 2)
    pairs = [(source, target), (target, source)][: injector.random.randint(1, 2)]
    with dropped(pairs):
        yield Applied(" and ".join(f"{one.name} to {other.name}" for one, other in pairs))


@contextmanager
def partition(injector):
    site, random = injector.site, injector.random
    hosts, leader = site.hosts, site.leader.host
    coordinators = [each.host for each in site.coordinators]
    clients = [host for host in hosts if host not in coordinators]
    follower = random.choice([host for host in coordinators if host is not leader])
    client, other_client = random.sample(clients, 2)
    shapes = {
        "leader isolated": both_ways([leader], [*hosts, site.user]),
        "client isolated": both_ways([client], [*hosts, site.user]),
        "leader and client split off": both_ways([leader, client], set(hosts) - {leader, client}),
        "bridge": both_ways([leader], [follower]),
        "bridge with clients": both_ways([leader, client], [follower, other_client]),
        "leader cannot receive": {(host, leader) for host in hosts},
        "leader cannot send": {(leader, host) for host in hosts},
        "client cannot receive": {(host, client) for host in hosts},
        "client cut from coordinators": both_ways([client], coordinators),
        "two clients cut": both_ways([client], [other_client]),
        "leader cut from clients": both_ways([leader], clients),
        "no majority": both_ways(coordinators, coordinators),
    }
    shape = random.choice(list(shapes))
    # A large actor's state has two copies, and the actor waits while both are out of reach (docs/actors.md).
    loses_two_clients = shape in ("bridge with clients", "leader cut from clients") or (
        shape == "leader and client split off" and leader in [each.host for each in site.clients]
    )
    with dropped(shapes[shape]):
        roles = f"leader {leader.name}, follower {follower.name}, client {client.name}"
        yield Applied(f"{shape} ({roles})", shape != "no majority", ("large",) if loses_two_clients else ())

"""An administrator's changes, made as docs/operations.md describes them."""

import signal
from contextlib import contextmanager

from tests.cluster.releases import release
from tests.soak.faults.injector import Applied
from tests.soak.faults.storage import join_with_empty_disk
from tests.soak.hosts import wait_until

from tasksprint.view import RULES


def wait_for_exit(daemon):
    wait_until(lambda: daemon.exit_code() is not None, f"{daemon.name} exits")
    daemon.kill()


def remove(site, daemon):
    """Remove a coordinator. The command is repeated, because it is refused while too few members answer."""

    def is_removed():
        if member := site.member(daemon):
            try:
                site.command("members", "remove", member["name"])
            except AssertionError as refusal:
                print(refusal, flush=True)
                return False
        return True

    wait_until(is_removed, f"{daemon.name} is removed")
    wait_for_exit(daemon)


@contextmanager
def drain(injector):
    client = injector.random.choice(injector.site.clients)
    injector.site.command("drain", client.host.address)
    wait_for_exit(client)
    yield Applied(client.name)
    client.start()


@contextmanager
def grow(injector):
    """Grow from three coordinators to five, and shrink back."""
    site = injector.site
    for spare in site.spares:
        join_with_empty_disk(injector, spare, site.tokens["coordinator"])
    wait_until(lambda: site.is_whole(site.spares), "five coordinators vote")
    yield Applied("five coordinators")
    for spare in site.spares:
        remove(site, spare)


@contextmanager
def replace(injector):
    """Replace a dead coordinator with a spare one, and then that with a new coordinator on the old host."""
    site, lost, spare = injector.site, injector.coordinator(), injector.site.spares[0]
    description = injector.label(lost)
    lost.host.power_off()
    for daemon in site.daemons_on([lost.host]):
        daemon.kill()
    wait_until(lambda: site.member(lost)["state"] == "does not answer", f"{lost.name} is reported as unreachable")
    join_with_empty_disk(injector, spare, site.command("members", "replace", site.member(lost)["name"]).split()[-1])
    wait_until(lambda: not site.member(lost), f"{spare.name} replaces {lost.name}")
    yield Applied(description)
    lost.host.power_on()
    join_with_empty_disk(injector, lost, site.tokens["coordinator"])
    for daemon in site.daemons_on([lost.host]):
        daemon.start()
    wait_until(lambda: site.member(lost), f"{lost.name} has joined")
    remove(site, spare)


@contextmanager
def upgrade(injector):
    """Upgrade one daemon after another to a simulated next release, which has new rules."""
    site = injector.site
    injector.upgrades += 1
    later = release(injector.folder / "releases" / str(injector.upgrades), injector.upgrades)
    for host in site.every_host:
        host.environment = {"PYTHONPATH": str(later)}
    for daemon in site.daemons:
        daemon.signal(signal.SIGTERM)
        wait_for_exit(daemon)
        daemon.start()
        wait_until(site.is_whole, f"the cluster is whole after the upgrade of {daemon.name}")
    rules = RULES.newest + injector.upgrades

    def are_in_force():
        return all(each and each["rules"] == rules for each in site.status()["coordinators"].values())

    wait_until(are_in_force, f"version {rules} of the rules takes effect")
    yield Applied(f"version {rules} of the rules")

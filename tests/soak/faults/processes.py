"""Faults that kill or suspend processes and whole hosts."""

import contextlib
import signal
import time
from contextlib import contextmanager

import psutil
from tests.machines.hosts import PREFIX
from tests.soak.faults.injector import Applied
from tests.soak.hosts import wait_until

OUTAGE_S = 60
MOVED_FROM = 100  # The addresses of moved hosts end in a number from this one up, above those of the original hosts.


@contextmanager
def killed(daemons):
    for daemon in daemons:
        daemon.kill()
    yield
    for daemon in daemons:
        daemon.start()


@contextmanager
def suspended(daemon):
    daemon.signal(signal.SIGSTOP)
    yield
    daemon.signal(signal.SIGCONT)


@contextmanager
def powered_off(site, hosts):
    """Turn hosts off. Their peers see no connection close."""
    for host in hosts:
        host.power_off()
    with killed(site.daemons_on(hosts)):
        yield
        for host in hosts:
            host.power_on()


def crashed(site, hosts):
    """Kill every process of the hosts. Their connections close."""
    for process in [process for host in hosts for process in host.running()]:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
    return killed(site.daemons_on(hosts))


@contextmanager
def kill(injector):
    daemon = injector.daemon()
    with killed([daemon]):
        yield Applied(injector.label(daemon))


@contextmanager
def pause(injector):
    daemon = injector.daemon()
    with suspended(daemon):
        yield Applied(injector.label(daemon))


@contextmanager
def flap(injector):
    """Suspend one coordinator after another, each for about as long as an election takes."""
    for _ in range(6):
        with suspended(injector.random.choice(injector.site.coordinators)):
            injector.sleep(0.4, 1.5)
    yield Applied("six short pauses of coordinators")


@contextmanager
def kill_host(injector):
    host = injector.daemon().host
    with crashed(injector.site, [host]):
        yield Applied(f"host {host.name}")


@contextmanager
def kill_all(injector):
    with crashed(injector.site, injector.site.hosts):
        yield Applied("every host", work_continues=False)


@contextmanager
def power(injector):
    host = injector.daemon().host
    with powered_off(injector.site, [host]):
        yield Applied(f"host {host.name}")


@contextmanager
def power_all(injector):
    with powered_off(injector.site, injector.site.hosts):
        yield Applied("every host", work_continues=False)


@contextmanager
def outage(injector):
    """Take all coordinators down for a minute."""
    site, is_silent = injector.site, injector.random.random() < 0.5
    hosts = [each.host for each in site.coordinators]
    with powered_off(site, hosts) if is_silent else killed(site.coordinators):
        yield Applied("the coordinators are " + ("powered off" if is_silent else "killed"), work_continues=False)
        time.sleep(OUTAGE_S)


@contextmanager
def move(injector):
    """Restart a host with a different address."""
    site, host = injector.site, injector.daemon().host
    injector.moves += 1
    injector.snapshots.clear()  # After several moves, an old directory would have no address that still works.
    with powered_off(site, [host]):
        host.address = f"{PREFIX}.{MOVED_FROM + injector.moves % MOVED_FROM}"
        yield Applied(f"host {host.name} to {host.address}")
    wait_until(site.is_whole, "the cluster knows the new address")
    site.renew_tokens()

"""SSH as sites configure it: jump hosts, master connections, firewalls and reboots. It uses the OpenSSH on `PATH`."""

import re
import shutil
import sys
from pathlib import Path

import pytest
from tests.machines.ssh_server import SSHD, create_keys, start_sshd
from tests.waiting import wait_until

pytestmark = [pytest.mark.skipif(not (SSHD and shutil.which("nft")), reason="needs sshd and nft")]
TIMEOUT_S = 200
PROGRAM = f"{sys.executable} -m tasksprint"
# It runs a call, and then keeps a file up to date with the sizes of the cluster.
SCRIPT = """
import pathlib, sys, time
from tasksprint import Cluster, Executor

with Cluster.ssh(sys.argv[3:], slots=1, ssh=sys.argv[1], tasksprint=sys.argv[2]) as cluster:
    with Executor(cluster, requirements=[], files=[]) as ex:
        while not pathlib.Path("end").exists():
            assert ex.submit(abs, -1).result() == 1
            try:
                sizes = sum(each.is_reachable for each in cluster.members()), len(cluster.clients())
                pathlib.Path("sizes").write_text(str(sizes))
            except Exception:
                pass
            time.sleep(0.5)
"""


class Site:
    def __init__(self, network, names, config="", **settings):
        create_keys(keys := network.folder)
        self.network, self.laptop = network, network.host("laptop")
        self.machines = {name: network.host(name) for name in names}
        self.ssh = f"ssh -F {keys / 'config'}"
        common = f"IdentityFile {keys / 'user'}\nStrictHostKeyChecking no\nUserKnownHostsFile {keys / 'known'}\n"
        self.jump = network.host("jump")
        known = "".join(f"Host {it.name}\nHostName {it.address}\n" for it in (*self.machines.values(), self.jump))
        (keys / "config").write_text(f"{config}\n{known}Host *\n{common}")
        for host in self.machines.values():
            self.serve(host, **settings)

    def serve(self, host, **settings):
        start_sshd(host, self.network.folder, **settings)
        wait_until(lambda: ":22" in host.run("ss", "-Hltn").stdout, "sshd listens")

    def close_all_but_ssh(self):
        rule = f"ip saddr {self.laptop.address} tcp dport != 22 drop"
        for host in self.machines.values():
            host.run("nft", f"add table ip wall; add chain ip wall in {{ type filter hook input priority 0; {rule}; }}")

    def tasksprint(self, *words, code=0):
        done = self.laptop.run("tasksprint", *words, code=code, timeout_s=TIMEOUT_S)
        return done.stdout + done.stderr

    def up(self, code=0):
        return self.tasksprint(
            "up", "ssh", *self.machines, "--slots=1", "--ssh", self.ssh, "--tasksprint", PROGRAM, code=code
        )

    def ports(self):
        return self.laptop.run("ss", "-Hltn").stdout.count("\n")

    def logins(self):
        return sum(host.log().count("Accepted publickey") for host in self.machines.values())


@pytest.mark.timeout(600)
def test_machines_behind_a_jump_host_join_late_and_after_reboots(network):
    site = Site(network, "abc", "Host a b c\nProxyJump jump")
    site.serve(site.jump)
    site.close_all_but_ssh()
    (a, b, c), sizes = site.machines.values(), Path(site.laptop.folder, "sizes")

    def boot(*hosts):
        for host in hosts:
            host.power_on()
            site.serve(host)
        sizes.unlink(missing_ok=True)
        wait_until(lambda: sizes.exists() and sizes.read_text() == "(3, 3)", "all have joined", timeout_s=TIMEOUT_S)

    a.power_off()
    (site.laptop.folder / "script.py").write_text(SCRIPT)
    script = site.laptop.spawn(sys.executable, "script.py", site.ssh, PROGRAM, *"abc")
    wait_until(lambda: sizes.exists() or script.poll() is not None, "the cluster has started", timeout_s=TIMEOUT_S)
    assert "starts without a machine: a cannot be reached" in site.laptop.log()
    boot(a)
    b.power_off()
    boot(b)
    assert "no majority" not in site.laptop.log()
    b.power_off(), c.power_off()
    wait_until(lambda: "no majority without b and c" in site.laptop.log(), "the script warns", timeout_s=TIMEOUT_S)
    boot(b, c)
    (site.laptop.folder / "end").touch()
    assert script.wait(TIMEOUT_S) == 0, site.laptop.log()


def test_a_jump_host_that_refuses_gets_one_login_and_is_named(network):
    site = Site(network, "abc", "Host a b c\nProxyJump jump")
    site.serve(site.jump, accepts_key=False, PasswordAuthentication="yes", LogLevel="VERBOSE")
    assert site.up(code=1).count("is behind jump, which refuses the login") == 3
    assert site.jump.log().count("Connection from") == 1


def test_a_tunnel_opens_when_it_becomes_necessary_and_leaves_the_users_master_as_it_was(network):
    config = (
        f"ControlMaster auto\nControlPath /tmp/tasksprint-test-{network.folder.name}-%C\nExitOnForwardFailure yes\n"
    )
    site = Site(network, "a", f"{config}LocalForward 8888 localhost:22")
    site.up()
    before = site.logins()
    site.tasksprint("status")
    assert site.logins() == before

    site.close_all_but_ssh()
    other = site.laptop.spawn(*site.ssh.split(), "-S", "none", "-N", "a")
    wait_until(site.ports, "the user's own forwarding is open")
    site.tasksprint("status")
    next(each for each in site.laptop.running() if "-N" in each.cmdline()).terminate()
    other.wait()

    master = site.laptop.spawn(*site.ssh.split(), "a", "echo; sleep 300")
    master.stdout.readline()
    (network.folder / "user.pub").write_text("")  # As with a second factor, only the master can log in.
    ports = site.ports()
    site.tasksprint("status")
    killed = "import os, tasksprint; tasksprint.Cluster().members(); print(flush=True); os._exit(0)"
    assert site.laptop.run(sys.executable, "-c", killed).stdout == "\n"
    wait_until(lambda: site.ports() == ports, "only the user's forwarding is left")
    site.tasksprint("down", "--forget")
    assert master.poll() is None
    site.laptop.run(*site.ssh.split(), "-O", "exit", "a")


def test_a_server_that_forbids_forwarding_is_named_and_the_advice_logs_in(network):
    site = Site(network, "a", AllowTcpForwarding="no")
    site.close_all_but_ssh()
    said = site.up(code=1)
    assert "AllowTcpForwarding no" in said and "cluster ssh is running" in said
    again, _, get_token, down = re.findall(r"`(.*?)`", said.partition("Allow forwarding")[2])
    token = site.laptop.run("sh", "-c", get_token).stdout.strip()
    site.jump.run("tasksprint", "login", token)
    site.jump.run("tasksprint", "status")
    site.machines["a"].run("nft", "delete table ip wall")
    assert "your commands now use it" in site.tasksprint(*again.split()[1:])
    site.tasksprint(*down.split()[1:])

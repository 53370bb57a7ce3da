"""Tests for --interface and --ports."""

import json
import socket

import click
import pytest
from tests.cluster.token_cluster import TokenCluster

from tasksprint.cli.commands import Failure
from tasksprint.cli.daemons.join_options import choose_addresses, parse_ports
from tasksprint.local.cluster import free_ports
from tasksprint.transport import addresses
from tasksprint.transport.addresses import hosts_by_interface

LOOPBACK = next(name for name, host in hosts_by_interface().items() if host == "127.0.0.1")


@pytest.mark.parametrize("text", ["", "7100-", "0-10", "9-8", "1-65536", "a-b", "1,2", "1-2-3"])
def test_an_invalid_range_is_refused(text):
    with pytest.raises(click.BadParameter, match="write LOW-HIGH"):
        parse_ports(text)


def test_the_first_interface_that_exists_is_used():
    assert choose_addresses(None, None, [], 0, may_move=False, interface=f"absent0,{LOOPBACK}")[0] == ("127.0.0.1", 0)
    with pytest.raises(click.UsageError, match=rf"no such interface.*{LOOPBACK} \(127.0.0.1\)"):
        choose_addresses(None, None, [], 0, may_move=False, interface="absent0")


@pytest.mark.parametrize("options", [{"interface": LOOPBACK}, {"ports": "8000-8010"}])
def test_options_that_contradict_listen_are_refused(options):
    with pytest.raises(click.UsageError, match="--listen"):
        choose_addresses("127.0.0.1:7000", None, [], 0, may_move=False, **options)


@pytest.mark.parametrize(
    ("usual", "may_move", "taken", "expected"),
    [
        (7101, True, [], 7101),
        (7101, True, [7101], 7100),
        (7101, False, [7101], 7101),  # A restarted coordinator does not move silently, because tokens name its port.
        (9000, False, [], 7100),
        (0, False, [], 7103),
        (0, False, [7103, 7102], 7101),
    ],
)
def test_coordinators_take_low_ports_and_clients_high_ones(monkeypatch, usual, may_move, taken, expected):
    monkeypatch.setattr(addresses, "first_free_port", lambda _, ports: next(it for it in ports if it not in taken))
    chosen = choose_addresses("127.0.0.1:0", None, [], usual, may_move=may_move, ports="7100-7103")
    assert chosen == (("127.0.0.1", expected), f"127.0.0.1:{expected}")


def test_a_full_range_is_an_error():
    with socket.create_server(("127.0.0.1", 0)) as other, pytest.raises(Failure, match="no port of --ports"):
        choose_addresses("127.0.0.1:0", None, [], 0, may_move=False, ports=str(other.getsockname()[1]))


@pytest.mark.integration
def test_the_daemons_use_the_options_and_keep_them(tmp_path):
    first, second, third = map(str, free_ports(3))

    def address(name, *args):
        cluster.launch(name, name, *args)
        return json.loads(cluster.ready(name))["address"]

    with TokenCluster(tmp_path) as cluster:
        assert address("coordinator", "--new", "--interface", LOOPBACK, "--ports", first) == f"127.0.0.1:{first}"
        assert address("coordinator", "--ports", second) == f"127.0.0.1:{second}"
        assert address("client", "--slots", "0", "--interface", LOOPBACK, "--ports", third) == f"127.0.0.1:{third}"
        assert address("client", "--listen", "127.0.0.1:0") == f"127.0.0.1:{third}"

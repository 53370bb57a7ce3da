"""Daemons that start before their machine is ready must exit with a code after which systemd restarts them."""

import click
import pytest

from tasksprint.basics import exit_codes
from tasksprint.cli.commands import Failure
from tasksprint.cli.daemons.coordinator import managed_config
from tasksprint.cli.daemons.daemons import client, find_cluster
from tasksprint.cli.daemons.join_options import choose_addresses
from tasksprint.cli.daemons.service import install
from tasksprint.deploy import systemd
from tasksprint.transport import addresses

CLUSTER = ["head.example:7101"]


@pytest.fixture(autouse=True)
def no_network(monkeypatch, tmp_path):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(addresses, "routed_host", lambda towards: "")
    monkeypatch.setattr(addresses, "interface_addresses", list)


def become_service(monkeypatch):
    monkeypatch.setenv("INVOCATION_ID", "1")
    monkeypatch.setattr(systemd, "_parent_name", lambda: "systemd")


def exit_code(function, *arguments, **options):
    with pytest.raises((Failure, click.UsageError)) as raised:
        function(*arguments, **options)
    return raised.value.code if isinstance(raised.value, Failure) else raised.value.exit_code


@pytest.mark.parametrize(
    ("listen", "interface", "code"),
    [
        (None, None, exit_codes.FAILED),
        ("0.0.0.0:7101", None, exit_codes.FAILED),
        (None, "late0", exit_codes.FAILED),
        ("127.0.0.1:7101", None, 2),
    ],
)
def test_only_a_wrong_address_is_a_usage_error(monkeypatch, listen, interface, code):
    become_service(monkeypatch)
    assert exit_code(choose_addresses, listen, None, CLUSTER, 0, may_move=False, interface=interface) == code


def test_a_service_does_not_settle_for_an_interface_without_a_route_to_the_cluster(monkeypatch):
    monkeypatch.setattr(addresses, "interface_addresses", lambda: ["172.17.0.1"])
    assert choose_addresses(None, None, CLUSTER, 0, may_move=False)[1] == "172.17.0.1:0"
    become_service(monkeypatch)
    assert exit_code(choose_addresses, None, None, CLUSTER, 0, may_move=False) == exit_codes.FAILED


def test_the_service_of_a_single_coordinator_does_not_move_to_loopback(monkeypatch, tmp_path):
    options = dict.fromkeys(["advertise", "moved", "name", "cluster"]) | {"client_timeout": 0, "new": True}
    monkeypatch.setattr(addresses, "is_own", lambda host: False)
    managed_config(None, data_dir=tmp_path / "a", listen="10.8.0.1:7101", **options)
    become_service(monkeypatch)
    assert exit_code(managed_config, None, data_dir=tmp_path / "a", listen=None, **options) == exit_codes.FAILED


def test_a_service_is_restarted_until_its_data_directory_is_mounted(monkeypatch, tmp_path):
    arguments = (tmp_path, None, None, "lab", tmp_path / "secret")
    assert exit_code(find_cluster, *arguments) == 2
    become_service(monkeypatch)
    assert exit_code(find_cluster, *arguments) == exit_codes.FAILED


def test_a_client_is_restarted_until_its_gpus_appear(monkeypatch, tmp_path):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    arguments = ["--gpus", "1", "--data-dir", str(tmp_path / "client")]
    assert exit_code(client.main, arguments, standalone_mode=False) == 2
    become_service(monkeypatch)
    assert exit_code(client.main, arguments, standalone_mode=False) == exit_codes.FAILED


@pytest.mark.parametrize("arguments", [["--scratch", "/fast"], []], ids=["given", "kept"])
def test_a_unit_waits_for_the_mount_of_the_scratch_directory(tmp_path, capsys, arguments):
    (tmp_path / "options.json").write_text("{}" if arguments else '{"scratch": "/fast"}')
    install.main(["client", "--print", "--data-dir", str(tmp_path), *arguments], standalone_mode=False)
    assert f"RequiresMountsFor={tmp_path} /fast" in capsys.readouterr().out.splitlines()

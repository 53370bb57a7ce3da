"""A user reaches only one follower, through a tunnel, and no client accepts connections at its advertised address."""

import asyncio
import hashlib
import json
import os
import socket
import time
from types import SimpleNamespace

import pytest
from tests.cluster.cut import Cut
from tests.cluster.token_cluster import TokenCluster
from tests.waiting import TIMEOUT_S, wait_until

import tasksprint
from tasksprint import Executor
from tasksprint.api.connect import resolve_address
from tasksprint.coordinator.requests.callers import HUNG_UP_MAX_MS
from tasksprint.submitter.login import read_login
from tasksprint.transport import LinkError, dialer
from tasksprint.wire import queries
from tasksprint.wire.relay_messages import RelayRequest


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with (
        TokenCluster(tmp_path_factory.mktemp("site")) as cluster,
        socket.socket() as closed_a,
        socket.socket() as closed_b,
        pytest.MonkeyPatch.context() as patch,
    ):
        token = cluster.coordinator("one", "--client-timeout", "30")
        cluster.coordinator("two", "--join", token)
        for name, closed in (("a", closed_a), ("b", closed_b)):
            closed.bind(("127.0.0.1", 0))
            options = ["--slots", "1", "--labels", name, "--advertise", f"127.0.0.1:{closed.getsockname()[1]}"]
            cluster.start(name, "client", "--data-dir", name, "--join", token, *options)
        token = cluster.command("token", "--role", "submitter", "--user", "ann").strip()
        with Cut(cluster.members()["two"]["address"]) as tunnel:
            connect = dialer._connect

            async def through_the_tunnel_only(link, host, port):
                if f"{host}:{port}" != tunnel.address:
                    await asyncio.Event().wait()
                await connect(link, host, port)

            patch.setattr(dialer, "_connect", through_the_tunnel_only)
            cluster.environment["TASKSPRINT_HOME"] = str(cluster.folder / "laptop")
            cluster.command("login", token, "--coordinators", tunnel.address)
            yield SimpleNamespace(cluster=cluster, tunnel=tunnel)


@pytest.fixture(autouse=True)
def laptop(site, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(site.cluster.folder / "laptop"))


@pytest.mark.slow
def test_an_executor_has_all_its_features(site):
    class Store:
        def echo(self, data):
            return data

    def talk():
        tasksprint.report(step=1)
        print("printed far away")

    data = os.urandom(20_000_000)  # This is more than a block, and more than a link may buffer.
    with Executor("login", name="far") as executor:
        made = executor.options(labels=["a"]).submit(bytes, data)
        moved = executor.options(labels=["b"]).submit(lambda value: hashlib.sha256(value).digest(), made)
        assert made.result(TIMEOUT_S) == data
        assert moved.result(TIMEOUT_S) == hashlib.sha256(data).digest()
        assert executor.actor(Store).echo(data[:1_000_000]).result(TIMEOUT_S) == data[:1_000_000]
        talking = executor.submit(talk)
        talking.result(TIMEOUT_S)
        wait_until(lambda: talking.reported == {"step": 1})
        wait_until(lambda: "printed far away" in site.cluster.command("logs", "far"))


@pytest.mark.faults
@pytest.mark.warns
def test_a_given_grace_time_covers_a_tunnel_that_closes_during_a_map(site):
    def make(number):
        time.sleep(0.05)
        return bytes([number]) * 2_000_000

    with Executor("login", grace_s=600.0) as executor:
        results = executor.map(make, range(40), timeout=2 * TIMEOUT_S)
        first = next(results)
        with site.tunnel.closed():
            time.sleep(1.5 * HUNG_UP_MAX_MS / 1000)
        assert [(each[0], len(each)) for each in (first, *results)] == [(number, 2_000_000) for number in range(40)]


@pytest.mark.slow
def test_the_outputs_of_a_job_are_fetched(site, tmp_path):
    (tmp_path / "text").write_text("one port one port one\n")
    site.cluster.command("submit", "wordcount", str(tmp_path / "text"), "--name", "words", "--detach")
    site.cluster.command("fetch", "words", "--output", str(tmp_path / "out"))
    assert "port" in "".join(path.read_text() for path in (tmp_path / "out").rglob("*") if path.is_file())


def test_status_lists_each_coordinator_once_and_the_login_keeps_the_tunnel(site):
    def answering():
        rows = json.loads(site.cluster.command("status", "--json"))["coordinators"].values()
        return [row and row["id"] for row in rows]

    wait_until(lambda: answering() == [1, 2], answering)
    assert read_login().coordinators[0] == site.tunnel.address


def test_a_coordinator_relays_only_to_members_of_its_cluster(site):
    async def ask(address):
        async with resolve_address("login", None, None).connect() as connection:
            await connection.query(queries.ClusterStatus())
            await dialer.request_relay(site.tunnel.address, RelayRequest(address), connection.identity)

    def refusal():
        with pytest.raises(LinkError) as refused:
            asyncio.run(ask(f"127.0.0.1:{other.getsockname()[1]}"))
        return str(refused.value)

    with socket.create_server(("127.0.0.1", 0)) as other:
        wait_until(lambda: "no connected client has this address" in refusal(), refusal)  # An election may intervene.
        other.setblocking(False)
        with pytest.raises(BlockingIOError):
            other.accept()

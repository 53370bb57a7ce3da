"""Tests of the miner on real clusters against real Bitcoin nodes. Bitcoin Core's code validates the mined blocks."""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest
import uvloop
from tests.cluster.faulty_bitcoin_node import FaultyBitcoinNode
from tests.cluster.mining import ADDRESS, MinerHarness, SubmissionProxy, extra_bits_for, mining_cluster
from tests.peers.judge import judged
from tests.peers.nodes import Bcoin, CppNode, Peer
from tests.peers.spending import PAY_TO_TRUE, PAY_TO_TRUE_SEGWIT, spend
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint.apps.miner.block import double_sha256, target_of
from tasksprint.apps.miner.rpc import Credentials, Rpc, Unreachable
from tasksprint.local.cluster import free_ports
from tasksprint.submitter.job_watch import Outcome, follow

pytestmark = pytest.mark.timeout(180)

BLOCKS = 20
NEVER = 150  # With this many extra bits of difficulty, the miner never finds a block.
COIN = 50 * 10**8
CLIENTS = ("client-1", "client-2", "client-3")
# The number of blocks to mine before the test starts. Coins need 100 confirmations, and bcoin activates SegWit at
# height 432.
INITIAL_BLOCKS = {CppNode: 110, Bcoin: 440}


async def wait_for_outcome(harness: MinerHarness, job: str) -> Outcome:
    folder = harness.cluster.folder / "outputs"
    folder.mkdir(exist_ok=True)
    async with asyncio.timeout(3 * TIMEOUT_S):
        return await follow(harness.connection, job, folder, harness.fetcher)


def disjoint_and_complete(units: list[Any]) -> int:
    """Check that the work units cover each nonce range without gaps or overlaps, and return the number of hashes."""
    ranges = defaultdict(list)
    for source, extranonce, start, hashes, *_ in units:
        ranges[source, extranonce].append((start, start + hashes))
    for found in ranges.values():
        position = 0
        for start, end in sorted(found):
            assert start == position, "a nonce was skipped or searched twice"
            position = end
    begun = defaultdict(list)
    for source, extranonce in ranges:
        begun[source].append(extranonce)
    order = sorted(extranonce for _, extranonce in ranges)
    assert len(order) == len(set(order)), "an extranonce was used for two templates"
    return sum(unit[3] for unit in units)


def all_valid(peer: Peer, folder: Path) -> bool:
    """Return whether Bitcoin Core accepts the peer's whole chain."""
    return judged(peer.blocks(), folder / "judge") == (peer.height, peer.tip)


def transactions_of(peer: Peer, blocks: list[str]) -> int:
    return sum(len(peer.ask("getblock", name, True)["tx"]) - 1 for name in blocks)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [CppNode, Bcoin], ids=["C++ node", "bcoin"])
def test_twenty_blocks_with_transactions_are_valid(kind: Any, tmp_path: Path) -> None:
    with kind(tmp_path / "peer") as peer:
        coins = peer.mine(INITIAL_BLOCKS[kind], PAY_TO_TRUE_SEGWIT if peer.segwit else PAY_TO_TRUE)[:8]
        for coin in coins:
            peer.ask("sendrawtransaction", spend(coin, COIN, 100_000, peer.segwit))
        harder = extra_bits_for(0.5)

        async def scenario() -> tuple[Any, list[Any], list[Any]]:
            async with mining_cluster(tmp_path, peer.credentials, replicas=3, clients=1, slots=2) as harness:
                job = await harness.mine(blocks=BLOCKS, harder=harder, unit=0.2)
                outcome = await wait_for_outcome(harness, job)
                assert outcome.state == "done", outcome.error
                return json.loads(outcome.values), harness.logged(job, "unit"), harness.logged(job, "block")

        values, units, logged = uvloop.run(scenario())
        blocks = values["blocks"]
        assert values["accepted"] == len(blocks) == BLOCKS
        assert values["rejected"] == 0
        assert [
            peer.ask("getblockhash", INITIAL_BLOCKS[kind] + position) for position in range(1, BLOCKS + 1)
        ] == blocks
        assert [each["hash"] for each in logged if each["status"] == "accepted"] == blocks
        assert all(int(name, 16) <= target_of(0x207FFFFF) >> harder for name in blocks)
        assert transactions_of(peer, blocks) == len(coins)
        # These are hashes of units that were killed because a new block arrived.
        late_hashes = sum(unit[8] for unit in units)
        assert disjoint_and_complete(units) + late_hashes == int(values["hashes"])
        expected = BLOCKS * ((1 << 256) // ((target_of(0x207FFFFF) >> harder) + 1))
        assert expected / 3 < int(values["hashes"]) < expected * 3, "the number of hashes does not match the difficulty"
        paid = bytes.fromhex(peer.blocks()[-1])
        assert PAY_TO_TRUE_SEGWIT in paid and b"TaskSprint" in paid
        assert peer.tip == blocks[-1] and all_valid(peer, tmp_path)


@pytest.mark.faults
def test_the_miner_follows_changes_of_the_chain(tmp_path: Path) -> None:
    """The miner follows the tip through a competing block, a reorg, killed clients and a Bitcoin node restart."""
    port = free_ports(1)[0]
    first, second = CppNode(tmp_path / "first", listen=port), CppNode(tmp_path / "second", connect=port)
    with first, second:
        first.mine(3, PAY_TO_TRUE)

        async def scenario() -> None:
            async with mining_cluster(tmp_path, first.credentials, replicas=3, clients=2, slots=1) as harness:
                job = await harness.mine(harder=NEVER, unit=0.5)

                async def working_on(height: int) -> None:
                    line = await harness.wait_for_logged(job, "miner", lambda line: line["height"] == height)
                    assert line["found"] == 0

                await working_on(4)
                await asyncio.to_thread(first.mine, 1, PAY_TO_TRUE)  # A competitor mines a block.
                await working_on(5)

                await asyncio.to_thread(wait_for_sync, first, second)
                await asyncio.to_thread(second.stop)
                second.connect = 0
                await asyncio.to_thread(second.start)
                await asyncio.to_thread(second.mine, 3, PAY_TO_TRUE_SEGWIT)  # The disconnected node reaches height 7.
                await asyncio.to_thread(first.mine, 1, PAY_TO_TRUE)  # The miner's node reaches height 5.
                await working_on(6)
                lost = first.tip
                second.connect = port
                await asyncio.to_thread(second.stop)
                await asyncio.to_thread(second.start)
                await working_on(8)
                assert first.tip == second.tip != lost

                for client in ("client-1", "client-2"):  # One of the two clients runs the long poll.
                    harness.send_sigkill(client)
                    await asyncio.to_thread(first.mine, 1, PAY_TO_TRUE)
                    await working_on(first.height + 1)

                await asyncio.to_thread(first.stop)
                await harness.wait_for_logged(job, "miner", lambda line: line["trouble"] != "")
                update = await harness.connection.watch(job, 0)
                # Mining continues while the Bitcoin node is down.
                await harness.until(job, lambda now: now.read > update.read)
                await asyncio.to_thread(first.start)
                await asyncio.to_thread(first.mine, 1, PAY_TO_TRUE)
                await working_on(11)
                disjoint_and_complete(harness.logged(job, "unit"))

        uvloop.run(asyncio.wait_for(scenario(), 3 * TIMEOUT_S))


def wait_for_sync(first: Peer, second: Peer) -> None:
    """Wait until both Bitcoin nodes have the same tip."""
    wait_until(lambda: first.tip == second.tip, "the two Bitcoin nodes did not synchronize")


@pytest.mark.faults
def test_a_found_block_survives_a_leader_failure_and_a_late_block_is_stale(tmp_path: Path) -> None:
    with CppNode(tmp_path / "peer") as peer:
        peer.mine(2, PAY_TO_TRUE)

        async def scenario() -> None:
            async with (
                SubmissionProxy(peer.port) as proxy,
                mining_cluster(
                    tmp_path, {**peer.credentials, "url": proxy.url}, replicas=3, clients=1, slots=1
                ) as harness,
            ):
                job = await harness.mine(blocks=2, harder=16, unit=0.2)
                await asyncio.wait_for(proxy.submission_arrived.wait(), TIMEOUT_S)
                before = await harness.leader()
                # The solution is in the replicated log, but the block is not yet in the chain.
                harness.send_sigkill(f"coordinator-{before['id']}")
                assert proxy.passed == 0 and peer.height == 2
                after = await harness.leader()
                while after["ballot"] <= before["ballot"]:
                    after = await harness.leader()
                proxy.release(1)
                first = await harness.wait_for_logged(job, "block", lambda block: True)
                assert first["status"] == "accepted", first

                await asyncio.wait_for(proxy.submission_arrived.wait(), TIMEOUT_S)
                height = peer.height
                await asyncio.to_thread(peer.mine, 1, PAY_TO_TRUE)  # A competitor's block arrives first.
                proxy.release(10)
                stale = await harness.wait_for_logged(job, "block", lambda block: block["status"] == "stale")
                assert stale["height"] == height + 1
                outcome = await wait_for_outcome(harness, job)
                values = json.loads(outcome.values)
                assert values["accepted"] == 2 and values["rejected"] == 0 and values["stale"] >= 1
                assert len(set(values["blocks"])) == 2
                assert peer.ask("getblockheader", values["blocks"][0])["confirmations"] > 0

        uvloop.run(asyncio.wait_for(scenario(), 3 * TIMEOUT_S))
        assert all_valid(peer, tmp_path)


def clients_that_ran(trace: Path, name: str) -> set[str]:
    """Return the IDs of the clients that have finished a task called `name`."""
    rows = [json.loads(line) for line in trace.read_text().splitlines()]
    tasks = {row["task"] for row in rows if row.get("name") == name}
    return {row["client"] for row in rows if row["event"] == "done" and row["task"] in tasks}


@pytest.mark.faults
def test_a_found_block_survives_the_loss_of_the_client_that_fetched_its_transactions(tmp_path: Path) -> None:
    trace = tmp_path / "trace"
    with CppNode(tmp_path / "peer") as peer:
        for coin in peer.mine(INITIAL_BLOCKS[CppNode], PAY_TO_TRUE)[:3]:
            peer.ask("sendrawtransaction", spend(coin, COIN, 100_000, segwit=False))

        async def scenario() -> str:
            options: dict[str, Any] = {"replicas": 3, "clients": 3, "slots": 1, "supervise": False, "trace": trace}
            async with (
                SubmissionProxy(peer.port) as proxy,
                mining_cluster(tmp_path, {**peer.credentials, "url": proxy.url}, **options) as harness,
            ):
                proxy.drops_submissions = True
                job = await harness.mine(blocks=1, harder=12, max_age=1000, poll=1000)
                await asyncio.wait_for(proxy.submission_arrived.wait(), TIMEOUT_S)
                await harness.wait_for_logged(job, "miner", lambda line: "no Bitcoin node answers" in line["trouble"])
                (holder,) = clients_that_ran(trace, "template")
                async with asyncio.timeout(TIMEOUT_S):
                    while len(clients_that_ran(trace, "keep")) < 2:
                        await harness.connection.watch(job, 0)
                    members = {(harness.cluster.folder / name / "id").read_text().strip(): name for name in CLIENTS}
                    harness.send_sigkill(members[holder])
                    while holder in {each["client"] for each in (await harness.status("cluster"))["clients"]}:
                        await harness.connection.watch(job, 0)
                proxy.drops_submissions = False
                proxy.release(10)
                outcome = await wait_for_outcome(harness, job)
                assert outcome.state == "done", outcome.error
                return str(json.loads(outcome.values)["blocks"][0])

        block = uvloop.run(asyncio.wait_for(scenario(), 3 * TIMEOUT_S))
        assert peer.tip == block
        assert transactions_of(peer, [block]) == 3 and all_valid(peer, tmp_path)


@pytest.mark.slow
def test_expired_work_is_cancelled_on_every_client(tmp_path: Path) -> None:
    with CppNode(tmp_path / "peer") as peer:

        async def scenario() -> None:
            async with mining_cluster(tmp_path, peer.credentials, replicas=1, clients=2, slots=1) as harness:
                # Units are so long that only expiry ends them.
                job = await harness.mine(harder=NEVER, unit=60, max_age=1, log=2)
                logs = [harness.cluster.folder / name / "logs" / job / "log" for name in ("client-1", "client-2")]
                async with asyncio.timeout(TIMEOUT_S):
                    for log in logs:
                        # The first four units are short and do not need to expire.
                        while not log.exists() or log.read_text().count("began") < 8:
                            await harness.connection.watch(job, 0)

        uvloop.run(scenario())


@pytest.mark.slow
def test_unanswered_long_polls_do_not_exhaust_the_nodes_threads(tmp_path: Path) -> None:
    """Each long poll occupies a thread of the Bitcoin node until the tip changes, and this node has only two."""
    trace = tmp_path / "trace"
    with CppNode(tmp_path / "peer", threads=2) as peer:

        async def scenario() -> None:
            options: dict[str, Any] = {"replicas": 1, "clients": 1, "slots": 1, "trace": trace}
            async with mining_cluster(tmp_path, peer.credentials, **options) as harness:
                job = await harness.mine(harder=NEVER, unit=0.5, longpoll=1, poll=0.2)
                await harness.wait_for_logged(job, "miner", lambda line: line["height"] == 1)
                async with asyncio.timeout(TIMEOUT_S):
                    while not clients_that_ran(trace, "longpoll"):
                        await harness.connection.watch(job, 0)
                units_before = len(harness.logged(job, "unit"))
                async with asyncio.timeout(TIMEOUT_S):
                    # Wait long enough for several more long polls to time out.
                    while len(harness.logged(job, "unit")) < units_before + 8:
                        await harness.connection.watch(job, 0)
                # The Bitcoin node must still respond, and the miner must see the block.
                await asyncio.to_thread(peer.mine, 1, PAY_TO_TRUE)
                await harness.wait_for_logged(job, "miner", lambda line: line["height"] == 2)
                assert not any(line["trouble"] for line in harness.logged(job, "miner"))

        uvloop.run(asyncio.wait_for(scenario(), 3 * TIMEOUT_S))


INVALID_RESPONSES: list[tuple[Any, str]] = [
    ("page", "did not return JSON-RPC (HTTP 200): <html><h1>It works!</h1></html>"),
    ("gigabyte", "response to getblockchaininfo is too large (more than 64 MiB)"),
    ("endless", "response to getblockchaininfo is too large (more than 64 MiB)"),
    ("warming", "the Bitcoin node is warming up: Loading block index..."),
    ({"bits": None}, "the template has no bits"),
]


@pytest.mark.slow
def test_invalid_responses_are_reported_and_the_miner_keeps_running(tmp_path: Path) -> None:
    async def scenario() -> None:
        with FaultyBitcoinNode() as node:
            node.mode = INVALID_RESPONSES[0][0]
            password = tmp_path / "password"
            password.write_text("none")
            credentials = {"url": node.url, "user": "u", "password_file": str(password)}
            async with mining_cluster(tmp_path, credentials, replicas=3, clients=1, slots=1) as harness:
                job = await harness.mine(harder=NEVER)

                async def wait_for_error(text: str) -> None:
                    await harness.wait_for_logged(job, "miner", lambda line: text in line["trouble"])

                too_many = {"transactions": [{"data": "00"}] * 200_001}  # A global would slow other tests down.
                for node.mode, text in [*INVALID_RESPONSES, (too_many, "the limit is 200000")]:
                    await wait_for_error(text)
                node.mode = "good"
                await harness.wait_for_logged(
                    job, "miner", lambda line: line["height"] == 101 and line["trouble"] == ""
                )
                before = len(harness.logged(job, "miner"))
                node.mode = "page"
                await harness.wait_for_logged(
                    job, "miner", lambda line: "did not return JSON-RPC" in line["trouble"], after=before
                )
                update = await harness.connection.watch(job, 0)
                # Mining continues despite the invalid responses.
                await harness.until(job, lambda now: now.read > update.read)

    uvloop.run(asyncio.wait_for(scenario(), 3 * TIMEOUT_S))


def test_a_node_on_another_network_fails_the_job(tmp_path: Path) -> None:
    with FaultyBitcoinNode() as node:
        node.chain = "main"
        password = tmp_path / "password"
        password.touch(mode=0o600)
        command = [sys.executable, "-m", "tasksprint", "run", "miner", "--rpc-url", node.url, "--address", ADDRESS]
        command += ["--rpc-user", "u", "--rpc-password-file", str(password)]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=200, check=False)
    assert done.returncode == 1
    assert done.stderr.splitlines()[-1].endswith("is for regtest, but the node is on main")


@pytest.mark.slow
def test_a_node_that_is_warming_up_is_reported_as_unreachable(tmp_path: Path) -> None:
    peer, errors = CppNode(tmp_path / "peer"), set()
    peer.begin()
    try:
        limit = time.monotonic() + TIMEOUT_S
        while time.monotonic() < limit:
            try:
                Rpc(Credentials(peer.url, "u", str(peer.password_file))).call("getblockchaininfo")
                break
            except Unreachable as error:
                errors.add(str(error).partition(":")[0])
    finally:
        peer.stop()
    assert errors == {"no Bitcoin node answers at http", "the Bitcoin node is warming up"}


@pytest.mark.slow
def test_the_command_waits_for_a_node_that_has_not_started_yet(tmp_path: Path) -> None:
    peer = CppNode(tmp_path / "peer", has_cookie=True)
    command = [sys.executable, "-m", "tasksprint", "run", "--replicas", "1", "miner", "--rpc-url", peer.url]
    command += ["--rpc-cookie", str(peer.cookie), "--address", ADDRESS, "--blocks", "1"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as miner:
        assert miner.stderr is not None and miner.stdout is not None
        try:
            complaint = f"cannot read the Bitcoin node's cookie file {peer.cookie}: no such file"
            assert any(complaint in line for line in miner.stderr)
            with peer:
                assert miner.wait(60) == 0, miner.stderr.read()
                assert miner.stdout.readline().strip() == peer.ask("getblockhash", 1)
        finally:
            miner.kill()


@pytest.mark.slow
def test_the_command_mines_and_does_not_leak_the_password(tmp_path: Path) -> None:
    with CppNode(tmp_path / "peer") as peer:
        command = [sys.executable, "-m", "tasksprint", "run", "miner", "--rpc-url", peer.url, "--address", ADDRESS]
        command += ["--rpc-user", "u", "--rpc-password-file", str(peer.password_file), "--blocks", "2"]
        kept = tmp_path / "kept"
        done = subprocess.run(
            [*command, "--data-dir", str(kept), "--message", "hello"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=200,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        assert done.stdout.splitlines()[:2] == [peer.ask("getblockhash", 1), peer.ask("getblockhash", 2)]
        assert "2 found, 2 accepted" in done.stdout
        assert b"hello" in bytes.fromhex(peer.blocks()[-1]) and all_valid(peer, tmp_path)
        secret = peer.password_file.read_bytes()
        written = [path for path in kept.rglob("*") if path.is_file() and secret in path.read_bytes()]
        assert not written, "the password was copied into the data directory"
        assert secret.decode() not in done.stdout + done.stderr
        assert double_sha256(bytes.fromhex(peer.blocks()[0])[:80])[::-1].hex() == peer.ask("getblockhash", 1)
        peer.password_file.write_text("another")
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=200, check=False)
        assert done.returncode == 1
        assert "refuses user and password" in done.stderr
        os.chmod(peer.password_file, 0o644)
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=200, check=False)
        assert done.returncode == 2
        assert "others can read" in done.stderr

"""Tests of every nonce kernel that this CPU supports, against the Python kernel and real Bitcoin blocks."""

import json
import os
import subprocess
import sys
import threading
import time
from hashlib import sha256
from pathlib import Path

import pytest

from tasksprint.native import nonce

DATA = json.loads((Path(__file__).parent / "data" / "bitcoin_headers.json").read_text())["headers"]
HEADER = bytes.fromhex(DATA[0]["header"])
EASY = (1 << 256) // 16  # One hash in sixteen meets this target.
LAST = (1 << 32) - 1
# The nonces between two checks of the stop byte. Virtual machines that emulate SHA-NI take 100 times longer for them.
CHUNK = 1 << 15


@pytest.fixture(params=nonce.kernels())
def kernel(request):
    return request.param


def reference_search(header, start, count, target, **options):
    return nonce.search(header, start, count, target, kernel="python", **options)


def double_hash(header, number):
    return sha256(sha256(header[:76] + number.to_bytes(4, "little")).digest()).digest()


def value(digest):
    return int.from_bytes(digest, "little")


def target_of(bits):
    compact = int(bits, 16)
    return (compact & 0xFFFFFF) << 8 * ((compact >> 24) - 3)


def test_the_python_kernel_matches_hashlib():
    hits = [(n, double_hash(HEADER, n)) for n in range(70, 200)]
    wanted = [(n, digest) for n, digest in hits if value(digest) <= EASY]
    assert len(wanted) > 3
    assert reference_search(HEADER, 70, 130, EASY) == (wanted, 130)


@pytest.mark.parametrize("block", DATA, ids=lambda block: str(block["height"]))
def test_real_blocks(kernel, block):
    header, solved = bytes.fromhex(block["header"]), block["nonce"]
    expected = [(solved, bytes.fromhex(block["hash"])[::-1])]
    start = max(0, solved - 21)
    count = min(64, LAST + 1 - start)
    assert nonce.search(header, start, count, target_of(block["bits"]), kernel=kernel) == (expected, count)


@pytest.mark.parametrize("exact", [0, 1, 7, 8, 9, 15, 16, 17, 31])
def test_a_hit_is_found_at_every_position_in_a_batch(kernel, exact):
    block = DATA[exact % len(DATA)]
    header, solved = bytes.fromhex(block["header"]), block["nonce"]
    hits = [(solved, bytes.fromhex(block["hash"])[::-1])]
    target = target_of(block["bits"])
    for count in (exact + 1, exact + 2, exact + 40):
        assert nonce.search(header, solved - exact, count, target, kernel=kernel) == (hits, count)
    assert nonce.search(header, solved - exact, exact, target, kernel=kernel) == ([], exact)
    assert nonce.search(header, solved + 1, exact, target, kernel=kernel) == ([], exact)


@pytest.mark.slow
def test_every_alignment_and_length(kernel):
    reference = reference_search(HEADER, 1000, 120, EASY).hits
    assert len(reference) > 3
    for start in range(1000, 1034):
        for count in (*range(36), 63, 64, 65, 84):
            wanted = [hit for hit in reference if start <= hit[0] < start + count]
            assert nonce.search(HEADER, start, count, EASY, kernel=kernel) == (wanted, count), (start, count)


@pytest.mark.parametrize("count", [1, 2, 8, 15, 16, 17, 33, 100])
def test_both_ends_of_the_nonce_range_are_searched(kernel, count):
    for start in (0, LAST + 1 - count):
        wanted = reference_search(HEADER, start, count, (1 << 256) - 1)
        assert len(wanted.hits) == count
        assert nonce.search(HEADER, start, count, (1 << 256) - 1, kernel=kernel) == wanted


def test_empty_ranges(kernel):
    for start in (0, 1, LAST, LAST + 1):
        assert nonce.search(HEADER, start, 0, EASY, kernel=kernel) == ([], 0)


def test_only_the_full_comparison_decides(kernel):
    """The targets are one below, equal to and one above the hash, so their top word equals the hash's."""
    for number in (5, 77, 130):
        digest = double_hash(HEADER, number)
        for difference, hit in ((-1, False), (0, True), (1, True)):
            found = nonce.search(HEADER, number, 1, value(digest) + difference, kernel=kernel)
            assert found.hits == ([(number, digest)] if hit else [])
    for block in DATA[:4]:  # Repeat the check with hashes whose top word is zero.
        header, digest = bytes.fromhex(block["header"]), bytes.fromhex(block["hash"])[::-1]
        for difference, hit in ((-1, False), (0, True)):
            found = nonce.search(header, block["nonce"] - 3, 7, value(digest) + difference, kernel=kernel)
            assert found.hits == ([(block["nonce"], digest)] if hit else [])


@pytest.mark.integration
@pytest.mark.parametrize("power", [0, 223, 224, 225, 231, 232, 240, 248, 252, 255, 256, 300])
def test_targets_of_every_size(kernel, power):
    for target in ((1 << power) - 1, 1 << power):
        assert nonce.search(HEADER, 12345, 300, target, kernel=kernel) == reference_search(HEADER, 12345, 300, target)


@pytest.mark.integration
def test_a_long_range_crosses_chunks(kernel):
    start, count, target = 3_000_000_007, 30_001, (1 << 256) >> 9
    wanted = reference_search(HEADER, start, count, target)
    assert len(wanted.hits) > 50
    assert nonce.search(HEADER, start, count, target, kernel=kernel) == wanted
    edge = wanted.hits[20][0]
    assert nonce.search(HEADER, start, edge - start + 1, target, kernel=kernel).hits == wanted.hits[:21]


def test_a_search_that_reached_max_hits_can_be_resumed(kernel):
    start, count, hits = 9, 2_000, []
    while count:
        found = nonce.search(HEADER, start, count, EASY, kernel=kernel, max_hits=7)
        assert len(found.hits) == 7 or found.hashes == count
        assert not found.hits or len(found.hits) < 7 or found.hits[-1][0] == start + found.hashes - 1
        hits += found.hits
        start, count = start + found.hashes, count - found.hashes
    assert hits == reference_search(HEADER, 9, 2_000, EASY, max_hits=2_000).hits


@pytest.mark.integration
def test_more_hits_than_fit_in_one_buffer_are_returned(kernel):
    count = 9000
    found = nonce.search(HEADER, 50, count, 1 << 256, kernel=kernel, max_hits=count + 1)
    assert found.hashes == count
    assert [number for number, _ in found.hits] == list(range(50, 50 + count))
    limited = nonce.search(HEADER, 50, count, 1 << 256, kernel=kernel, max_hits=8500)
    assert limited == (found.hits[:8500], 8500)


@pytest.mark.integration
def test_all_hits_are_returned_unless_max_hits_is_set(kernel):
    found = nonce.search(HEADER, 0, 5000, (1 << 256) - 1, kernel=kernel)
    assert (len(found.hits), found.hashes) == (5000, 5000)
    limited = nonce.search(HEADER, 0, 5000, (1 << 256) - 1, kernel=kernel, max_hits=1 << 70)
    assert limited == found


@pytest.mark.parametrize(
    "wrong",
    [
        {"start": 1.5},
        {"start": -0.0},
        {"count": "7"},
        {"count": 7.0},
        {"target": 1e70},
        {"target": "00"},
        {"max_hits": 1.5},
        {"stop": [0]},
        {"stop": "0"},
    ],
    ids=str,
)
def test_all_kernels_reject_wrong_types(kernel, wrong):
    arguments = {"start": 0, "count": 10, "target": EASY, **wrong}
    with pytest.raises(TypeError):
        nonce.search(HEADER, kernel=kernel, **arguments)


def test_the_nonce_in_the_header_does_not_matter(kernel):
    other = HEADER[:76] + b"\xff\x01\x02\x03"
    assert nonce.search(other, 0, 100, EASY, kernel=kernel) == reference_search(HEADER, 0, 100, EASY)


def test_no_state_carries_over_between_headers(kernel):
    """The constants precomputed for one random header must not affect the next search."""
    for seed in range(40):
        header = sha256(bytes([seed])).digest() * 2 + sha256(bytes([seed, 1])).digest()[:16]
        start = value(sha256(header).digest()) % (LAST - 50)
        assert nonce.search(header, start, 50, EASY, kernel=kernel) == reference_search(header, start, 50, EASY)


def test_a_set_stop_byte_prevents_the_search(kernel):
    assert nonce.search(HEADER, 0, 1 << 32, 0, kernel=kernel, stop=bytearray(b"\x01")) == ([], 0)


@pytest.mark.slow
@pytest.mark.parametrize("target", [0, 1 << 256], ids=["no hits", "all hits"])
def test_another_thread_can_stop_a_search(kernel, target):
    """The search releases the GIL, so this thread can set the flag, and it ends soon afterwards."""
    stop, outcome = bytearray(1), []
    begun = threading.Event()
    first_chunk_s = max(0.02, 2 * CHUNK / nonce.rate(kernel, 512) if kernel != "python" else 0)

    def work():
        begun.set()
        found = nonce.search(HEADER, 0, 1 << 32, target, kernel=kernel, stop=stop, max_hits=1 << 32)
        outcome.append((found, time.perf_counter()))

    worker = threading.Thread(target=work)
    worker.start()
    begun.wait()
    worked = time.pthread_getcpuclockid(worker.ident)
    # Use the worker's CPU time, because a busy machine may delay it.
    while time.clock_gettime(worked) < first_chunk_s:
        pass
    flagged = time.perf_counter()
    stop[0] = 1
    worker.join()
    found, ended = outcome[0]
    assert 0 < found.hashes < 1 << 32
    assert ended - flagged < 2, "the search must stop promptly (the limit allows for a loaded machine)"
    assert len(found.hits) == (found.hashes if target else 0)


def test_a_memoryview_works_as_the_stop_buffer(kernel):
    flags = bytearray(3)
    flags[1] = 9
    assert nonce.search(HEADER, 0, 5, 0, kernel=kernel, stop=memoryview(flags)[1:]) == ([], 0)
    assert nonce.search(HEADER, 0, 5, 0, kernel=kernel, stop=memoryview(flags)[2:]) == ([], 5)


def test_two_threads_share_a_kernel(kernel):
    wanted = [reference_search(HEADER, start, 3000, EASY) for start in (0, 5000)]
    found = {}

    def work(start):
        found[start] = [nonce.search(HEADER, start, 3000, EASY, kernel=kernel) for _ in range(5)]

    threads = [threading.Thread(target=work, args=(start,)) for start in (0, 5000)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == {0: [wanted[0]] * 5, 5000: [wanted[1]] * 5}


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"header": HEADER[:79]}, "80 bytes, not 79"),
        ({"header": "text"}, "80 bytes, not a str"),
        ({"start": -1}, "out of range"),
        ({"start": 1 << 32, "count": 1}, "out of range"),
        ({"start": LAST, "count": 2}, "out of range"),
        ({"count": -1}, "out of range"),
        ({"target": -1}, "must not be negative"),
        ({"max_hits": 0}, "at least 1"),
        ({"kernel": "magic"}, "the kernel 'magic' is not available; the available kernels are"),
        ({"stop": bytearray()}, "byte"),
    ],
)
def test_arguments_are_checked(changes, message):
    arguments = {"header": HEADER, "start": 0, "count": 10, "target": EASY, **changes}
    with pytest.raises(ValueError, match=message):
        nonce.search(**arguments)


def test_the_fastest_kernel_is_chosen():
    nonce.choose.cache_clear()
    choice = nonce.choose(2)
    assert choice.failed == ()
    assert set(choice.rates) == set(nonce.kernels())
    assert choice.rates[choice.kernel] == max(choice.rates.values())
    assert nonce.search(HEADER, 0, 100, EASY) == reference_search(HEADER, 0, 100, EASY)


def test_a_hopeless_kernel_is_timed_only_once(monkeypatch):
    timed = []
    monkeypatch.setattr(nonce, "kernels", lambda: ("fast", "close", "hopeless"))
    monkeypatch.setattr(nonce, "self_test", lambda name: True)
    monkeypatch.setattr(nonce, "rate", lambda name, _: timed.append(name) or {"fast": 25, "close": 9}.get(name, 0.15))
    assert nonce.choose.__wrapped__(1).kernel == "fast"
    assert [timed.count(name) for name in nonce.kernels()] == [1 + nonce.ROUNDS, 1 + nonce.ROUNDS, 1]


def test_a_kernel_that_fails_its_test_is_not_chosen(monkeypatch):
    best = nonce.choose().kernel
    monkeypatch.setattr(nonce, "self_test", lambda name: name != best)
    choice = nonce.choose.__wrapped__(1)
    assert choice.failed == (best,)
    assert choice.kernel != best
    monkeypatch.setenv(nonce.VARIABLE, best)
    with pytest.raises(RuntimeError, match="wrong hashes"):
        nonce.choose.__wrapped__(1)


def test_wrong_hashes_fail_the_self_test(monkeypatch):
    assert all(nonce.self_test(name) for name in nonce.kernels())
    right, suspect = nonce._searches, nonce.kernels()[0]

    def wrong(header, start, count, target, stop, max_hits):
        hits, hashes = right(suspect)(header, start, count, target, stop, max_hits)
        return hits[:1], hashes

    monkeypatch.setattr(nonce, "_searches", lambda name: wrong if name == suspect else right(name))
    assert not nonce.self_test(suspect)


def test_the_environment_variable_selects_a_kernel(monkeypatch):
    monkeypatch.setenv(nonce.VARIABLE, "python")
    assert nonce.choose.__wrapped__() == ("python", {}, ())
    monkeypatch.setenv(nonce.VARIABLE, "magic")
    with pytest.raises(ValueError, match=r"TASKSPRINT_NONCE_KERNEL is 'magic', but the available kernels are .*python"):
        nonce.choose.__wrapped__()


def test_without_the_compiled_module():
    """The search must work in an installation that was built without a compiler."""
    program = (
        "import sys; sys.modules['tasksprint.native._nonce'] = None\n"
        "from tasksprint.native import nonce\n"
        "print(nonce.kernels(), nonce.search(nonce.GENESIS, nonce.GENESIS_NONCE, 1, nonce.GENESIS_TARGET).hits[0][0])"
    )
    answer = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, env=os.environ)
    assert answer.stdout.split() == ["('python',)", str(nonce.GENESIS_NONCE)]

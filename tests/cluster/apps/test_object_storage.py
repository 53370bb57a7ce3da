"""Jobs that read from and write to a real S3 server, behind a proxy that counts bytes and injects faults."""

import itertools
import json
import os
import re
import signal
import subprocess
import sys
import textwrap
from collections import Counter
from pathlib import Path
from urllib.request import urlopen

import pytest
from tests.data.publication import check_message, parts, result
from tests.data.reading import saved
from tests.peers.fetching import needed
from tests.peers.store_proxy import store_proxy
from tests.peers.stores import KEY, PUBLIC, s3_server

pytestmark = pytest.mark.slow


class Caller:
    """Runs commands and scripts with the endpoint and the keys of the test's server."""

    def __init__(self, folder, proxy):
        self.folder, self.proxy = folder, proxy
        # A process that loses the variables gets an endpoint and keys from these files, so it asks no other host.
        saved(folder / ".aws/config", f"[default]\nregion = us-east-1\nendpoint_url = {proxy.url}\n")
        saved(folder / ".aws/credentials", "[default]\naws_access_key_id = wrong\naws_secret_access_key = wrong\n")
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "FSSPEC_"))},
            "AWS_ENDPOINT_URL": proxy.url,
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": KEY,
            "AWS_EC2_METADATA_DISABLED": "true",
            "HOME": str(folder),
            "PYTHONPATH": str(needed("s3fs")),
        }

    def python(self, *words, code=0):
        done = subprocess.run(
            [sys.executable, *words], cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=280
        )
        assert done.returncode == code, done.stderr
        return done

    def script(self, text):
        start = "import fsspec, json, os\ns3 = fsspec.filesystem('s3', use_listings_cache=False)\n"
        return json.loads(self.python("-c", start + textwrap.dedent(text)).stdout or "null")

    def run(self, *words, code=0):
        passed = ["--env", "PYTHONPATH", "--env", "AWS_EC2_METADATA_DISABLED", "--slots", "2"]
        return self.python("-m", "tasksprint", "run", *words, *passed, code=code)

    def objects(self, url):
        return self.script(
            f"print(json.dumps({{n.split('/', 2)[2]: s3.cat_file(n).decode() for n in s3.find({url!r})}}))"
        )


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("s3")
    with s3_server(folder / "store") as url, store_proxy(url) as proxy:
        Caller(folder, proxy).script(f"s3.mkdir('lake'); s3.mkdir({PUBLIC!r})")
        yield url


@pytest.fixture
def caller(server, tmp_path):
    with store_proxy(server) as proxy:
        yield Caller(tmp_path, proxy)


def test_a_run_downloads_each_byte_about_once_with_credentials_that_it_does_not_store(caller):
    caller.script("""
        s3.pipe("lake/big/log.txt", (b"x" * 1023 + b"\\n") * (8 << 10))
        s3.pipe("lake/big/table.csv", b"a,b\\n" + (b"x" * 1021 + b",1\\n") * (32 << 10))
    """)
    for name, options, size in (("log.txt", [], 8 << 20), ("table.csv", ["--split", "8"], 32 << 20)):
        caller.proxy.requests.clear()
        caller.run("mapreduce", "grep", f"s3://lake/big/{name}", "--set", "pattern=y", "--data-dir", "data", *options)
        assert size <= sum(count for _, _, count in caller.proxy.requests) < 1.25 * size
    stored = [path for path in (caller.folder / "data").rglob("*") if path.is_file()]
    assert stored and not [path for path in stored if KEY.encode() in path.read_bytes()]


def test_each_job_lists_anew_across_pages_and_a_public_bucket_needs_no_valid_keys(caller):
    found = caller.script(f"""
        from tasksprint import Executor
        from tasksprint.data.inputs.selection import Selection

        def count(pattern):
            return sum(len(entries) for _, entries in Selection().listing(f"s3://lake/many{{pattern}}"))

        s3.pipe({{f"lake/many/{{n:04}}.txt": b"%d" % n for n in range(1_010)}})
        s3.pipe("{PUBLIC}/a.txt", b"public")
        keys, os.environ["AWS_ACCESS_KEY_ID"] = os.environ["AWS_ACCESS_KEY_ID"], "wrong"
        with Executor(max_workers=1) as ex:
            found = [list(ex.read("s3://{PUBLIC}/*"))]
            os.environ["AWS_ACCESS_KEY_ID"] = keys
            found.append(list(ex.read("s3://lake/many/10?[09].txt")))
            s3.pipe("lake/many/1010.txt", b"new")
            found.append(list(ex.read("s3://lake/many/10?[09].txt")))
            found.append(ex.read("s3://lake/many/0000.txt").write("s3://lake/written"))
        print(json.dumps([*found, [count(each) for each in ("", "/*", "/**/*.txt", "*")]]))
    """)
    written = ["s3://lake/written/part-00000.txt"]
    assert found == [["public"], ["1000", "1009"], ["1000", "1009", "new"], written, [1_011] * 4]


def test_output_survives_throttling_and_broken_connections_and_a_failed_job_leaves_it_alone(caller):
    caller.script("s3.pipe({'lake/words/a': b'b\\na\\n' * 999, 'lake/words/b': b'c\\n'})")
    seen, source, target = Counter(), "s3://lake/words/*", "s3://lake/out"

    def first_tries_fail(method, path):
        seen[method, path] += 1
        return ("throttled", "broken")[len(path) % 2] if seen[method, path] == 1 and method != "HEAD" else None

    caller.run("mapreduce", "sort", source, "--output", target, "--parts", "3")
    caller.proxy.fault = first_tries_fail
    caller.environment["AWS_MAX_ATTEMPTS"] = "2"
    assert "2 files in s3://lake/out" in caller.run("wordcount", source, "--output", target).stderr
    changes = [(method, path) for method, path, _ in caller.proxy.requests if method in ("PUT", "DELETE")]
    assert [path for method, path in changes if method == "PUT"][-1] == "/lake/out/_SUCCESS"

    caller.proxy.fault = lambda method, path: "denied" if method == "PUT" and path.endswith("-1") else None
    failed = caller.run("mapreduce", "sort", source, "--output", target, "--parts", "3", code=1)
    assert "cannot write to s3://lake/out" in failed.stderr
    objects = caller.objects(target)
    assert sorted(objects) == ["_SUCCESS", "part-00000.txt", "part-00001.txt"]
    assert sorted((objects["part-00000.txt"] + objects["part-00001.txt"]).splitlines()) == ["a\t999", "b\t999", "c\t1"]


def public_objects(server, prefix):
    """Return the objects below a prefix of the public bucket, by their names."""

    def get(path):
        with urlopen(f"{server}/{PUBLIC}{path}") as response:
            return response.read()

    keys = [""]
    while page := re.findall("<Key>(.*?)</Key>", get(f"?prefix={prefix}/&marker={keys[-1]}").decode()):
        keys += page
    return {key.removeprefix(f"{prefix}/"): get(f"/{key}") for key in keys[1:] if not key.endswith("/")}


PUBLISHING = """
import os, sys
from tests.data.publication import publish, steps
steps.s3_chunks.UPLOAD_CHUNK_BYTES = 5 << 20
url, server, old, new = sys.argv[1:]
proxy, os.environ["AWS_ENDPOINT_URL"] = os.environ["AWS_ENDPOINT_URL"], server
assert not publish(url, "old", eval(old))
os.environ["AWS_ENDPOINT_URL"] = proxy
print(publish(url, "new", eval(new)), end="")
"""


def interrupted(caller, server, prefix, old, new, is_due, *, kills):
    """Replace the parts `old` by `new`, which are expressions, and check what the store holds afterwards.

    At the first request for which `is_due` is true, the process is killed, or the store starts to deny all requests.
    Return whether that has happened.
    """
    has_happened = False

    def fault(method, path):
        nonlocal has_happened
        has_happened |= is_due(method, path)
        if has_happened and kills:
            process.kill()
        return "denied" if has_happened and not kills else None

    words = [sys.executable, "-c", PUBLISHING, f"s3://{PUBLIC}/{prefix}", server, old, new]
    root = Path(__file__).parents[3]
    with store_proxy(server) as proxy:
        # Closing the proxy then waits for the requests that a killed process has already sent.
        proxy.fault, proxy.daemon_threads = fault, False
        environment = {**caller.environment, "AWS_ENDPOINT_URL": proxy.url}
        with subprocess.Popen(words, cwd=root, env=environment, stdout=subprocess.PIPE, text=True) as process:
            error = process.communicate()[0]
    caller.proxy.requests += proxy.requests
    assert process.returncode == (-9 if has_happened and kills else 0)
    objects = public_objects(server, prefix)
    assert result(objects) in (eval(old), eval(new))
    if not process.returncode:
        check_message(error, objects, eval(old), eval(new))
    assert has_happened or (parts(objects) == eval(new) and len(objects) == len(eval(new)) + 1)
    return has_happened


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kills", [False, True], ids=["denied", "killed"])
def test_a_whole_result_is_left_at_each_request_of_a_publication_with_a_multipart_upload(caller, server, kills):
    old, new = "[b'old 0', b'old 1', b'old 2']", "[b'new 0', b'1' * (10 << 20)]"
    for broken in itertools.count():
        requests = itertools.count()
        is_due = lambda method, path: next(requests) == broken  # noqa: B023, E731
        if not interrupted(caller, server, f"each-{kills}-{broken}", old, new, is_due, kills=kills):
            break
    assert broken > 25 and any("partNumber=2" in path for _, path, _ in caller.proxy.requests)


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("method", "name", "kills"), [("PUT", "part-01005.txt", True), ("", "", False)])
def test_a_whole_result_is_left_with_more_parts_than_one_page_of_a_listing(caller, server, method, name, kills):
    old, new = "[b'old %d' % n for n in range(1_020)]", "[b'new %d' % n for n in range(1_010)]"
    is_due = lambda *request: request[0] == method and request[1].endswith(name)  # noqa: E731
    assert interrupted(caller, server, f"many-{name}", old, new, is_due, kills=kills) == bool(method)


def test_ctrl_c_while_a_job_rewrites_its_input_leaves_the_new_result_and_says_how_to_find_it(caller, server):
    url = f"s3://{PUBLIC}/rewritten"
    caller.run("mapreduce", "sort", saved(caller.folder / "x", "b\na\nb\n"), "--output", url)
    words = [sys.executable, "-m", "tasksprint", "run", "mapreduce", "distinct", url, "--output", url]
    words += ["--env", "PYTHONPATH", "--env", "AWS_EC2_METADATA_DISABLED", "--slots", "1"]

    def fault(method, path):
        if method != "PUT" or "part-" not in path:
            return None
        process.send_signal(signal.SIGINT)
        process.wait()
        return "denied"

    caller.proxy.fault = fault
    with subprocess.Popen(words, cwd=caller.folder, env=caller.environment, stderr=subprocess.PIPE) as process:
        assert b"tasksprint-unfinished says where the whole result is" in process.communicate()[1]
    caller.proxy.fault = lambda method, path: None
    pattern = re.search(r"is in '(.*)'", caller.run("mapreduce", "sort", url, code=2).stderr)[1]
    caller.run("mapreduce", "sort", pattern, "--output", url)
    objects = public_objects(server, "rewritten")
    assert parts(objects) == [b"a\nb\n"] and len(objects) == 2

"""A script on a long-running cluster whose machines have other packages than it has."""

import base64
import os
import re
import socket
import subprocess
import sys
import sysconfig

import pytest
from tests.cluster.token_cluster import TokenCluster
from tests.toy_packages import install, only_index, publish
from tests.waiting import TIMEOUT_S

from tasksprint.limits import MIB

SCRIPT = """
import json, subprocess, sys, timelib
from tasksprint import Executor

def version(_=0):
    return timelib.VERSION

def version_of(name):
    try:
        return __import__(name).VERSION
    except ImportError:
        return "optional"

def rare(_):
    import rarelib, time
    time.sleep(0.02)

def lacks():
    status = json.loads(subprocess.check_output([sys.executable, "-m", "tasksprint", "status", "--json"]))
    return [(*row["labels"], lack["error"]) for row in status["cluster"]["clients"] for lack in row["lacks"]]

class Clock:
    def version(self):
        return timelib.VERSION

    def version_of(self, name):
        return version_of(name)

    def rare(self):
        rare(0)

def words(line):
    import wordlib
    yield wordlib.VERSION if "/requirements/user-" in wordlib.__file__ else "not kept", 1

def private_words(line):
    import unsentlib
    yield line, 1

def rare_words(line):
    import rarelib
    yield rarelib.VERSION, 1

if __name__ == "__main__":
  with Executor("login", {arguments}) as ex:
    old, new = ex.options(labels=["old"]), ex.options(labels=["new"])
    {body}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    folder = tmp_path_factory.mktemp("packages")
    for package in [("new", "timelib", "3.1"), ("new", "rarelib", "1"), ("old", "timelib", "2.3")]:
        install(folder / package[0] / "site-packages", *package[1:])
    install(folder / "old" / "site-packages", "rarelib", "0.5")
    own = folder / "script" / "site-packages"  # No index has the following packages.
    (install(own, "rarelib", "1") / "RECORD").unlink()  # As with Debian's packages, its files cannot be sent.
    install(own, "privatelib", "1")
    install(own, "namesake", "1")
    publish(folder / "index", "namesake", "1", code={"namesake.py": "VERSION = 'unrelated'"})
    install(own, "unsentlib", "1")  # No call imports it, so no machine has kept its files.
    for name in ("mapped", "kept", "child", "large"):
        code = {f"{name}.py": f"import wordlib\nVERSION = '2+cpu'\n# {os.urandom(MIB * (name == 'large')).hex()}"}
        info = install(own, name, "2+cpu", "wordlib", code=code)
    (info / "direct_url.json").write_text('{"url": "file:///gone", "dir_info": {}}')
    for name, platform in [("foreign", "win_amd64"), ("linked", sysconfig.get_platform().replace("-", "_"))]:
        wheel = install(own, name, "1", code={f"{name}.py": "raise ImportError('no libgone.so')"}) / "WHEEL"
        wheel.write_text(wheel.read_text().replace("any", platform))
    for package in [("timelib", "3.1"), ("wordlib", "7")]:
        install(folder / "script" / "site-packages", *package)
        publish(folder / "index", *package)
    with TokenCluster(folder) as cluster:
        cluster.environment |= {**only_index(folder / "index"), "TASKSPRINT_PASS_ENV": "PYTHONPATH"}
        token = cluster.coordinator("first")
        for name in ("old", "new"):
            cluster.environment["PYTHONPATH"] = str(folder / name / "site-packages")
            cluster.start(name, "client", "--join", token, "--data-dir", f"{name}/data", "--slots=1", "--labels", name)
        cluster.environment["PYTHONPATH"] = str(folder / "script" / "site-packages")
        yield cluster


def run(lab, body, arguments=""):
    (lab.folder / "study.py").write_text(SCRIPT.format(body=body, arguments=arguments))
    options = {"cwd": lab.folder, "env": lab.environment, "timeout": TIMEOUT_S}
    done = subprocess.run([sys.executable, "study.py"], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip(), done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [
        "print(*set(old.map(version, range(40))))",
        "print(old.actor(Clock).version().result())",
        pytest.param("print(new.submit(version).result())", marks=pytest.mark.slow),
        pytest.param(
            "import dask, tasksprint.dask; print(dask.delayed(version)().compute(scheduler=old))",
            marks=pytest.mark.slow,
        ),
    ],
    ids=["map", "actor", "equal", "dask"],
)
def test_a_call_gets_the_scripts_version(lab, body):
    assert run(lab, body) == ("3.1", "")


@pytest.mark.slow
@pytest.mark.parametrize(
    "call",
    [
        "*set(ex.map(version_of, ['mapped'] * 9))",
        pytest.param("old.actor(Clock).version_of('kept').result()", marks=pytest.mark.slow),
        pytest.param("old.submit(version_of, 'large').result()", marks=pytest.mark.slow),
        "old.submit(subprocess.getoutput, sys.executable + ' -c \"import child; print(child.VERSION)\"').result()",
    ],
    ids=["map", "actor", "path", "child"],
)
def test_the_script_sends_a_package_that_the_index_lacks(lab, call):
    assert run(lab, f"print({call})") == ("2+cpu", "")


@pytest.mark.slow
@pytest.mark.parametrize("arguments", ["", "requirements=['namesake==1']"])
def test_the_script_sends_a_package_whose_name_and_version_the_index_has_for_another(lab, arguments):
    assert run(lab, "print(old.submit(version_of, 'namesake').result())", arguments) == ("1", "")


@pytest.mark.slow
def test_the_output_of_pip_freeze_may_name_a_package_that_the_index_lacks(lab):
    (lab.folder / "frozen.txt").write_text("privatelib==1\ntimelib==3.1\n")
    body = "print(*old.map(version_of, ['privatelib', 'timelib']))"
    assert run(lab, body, "requirements='frozen.txt'") == ("1 3.1", "")


@pytest.mark.parametrize("is_silent", [False, True], ids=["refused", "silent"])
@pytest.mark.slow
def test_the_script_sends_a_package_within_seconds_if_the_index_cannot_be_reached(tmp_path, is_silent):
    for package in [("timelib", "3.1"), ("sampler", "2", "timelib")]:
        install(tmp_path / "script" / "site-packages", *package)
    with socket.socket() as index, socket.socket() as waiting, TokenCluster(tmp_path) as cluster:
        index.bind(("127.0.0.1", 0))
        if is_silent:  # Once its queue is full, Linux drops further attempts to connect, as a firewall does.
            index.listen(0)
            waiting.connect(index.getsockname())
        url = f"http://127.0.0.1:{index.getsockname()[1]}"
        kept = {name: value for name, value in cluster.environment.items() if not name.startswith(("PIP_", "UV_"))}
        cluster.environment = kept | {"PIP_CONFIG_FILE": os.devnull, "PIP_INDEX_URL": url, "UV_NO_CONFIG": "1"}
        cluster.start("old", "client", "--join", cluster.coordinator("first"), "--data-dir", "old/data", "--slots=1")
        cluster.environment["PYTHONPATH"] = str(tmp_path / "script" / "site-packages")
        # With its own limits, uv waits for a silent index for more than 40 seconds.
        body = "ex.submit(abs, 1).result(); print(*ex.map(version_of, ['sampler', 'timelib'], timeout=35))"
        assert run(cluster, body)[0] == "2 3.1"
    assert list(tmp_path.glob("**/requirements/*/unreachable"))


@pytest.mark.slow
@pytest.mark.parametrize(("name", "reason"), [("foreign", "win_amd64|platform"), ("linked", "do not work .*libgone")])
def test_files_that_do_not_work_on_the_machine_are_no_import_error(lab, name, reason):
    output, _ = run(lab, f"print(old.submit(version_of, {name!r}).exception())")
    assert re.search(reason, output) and output.endswith("requirements=[]")


@pytest.mark.slow
def test_a_mapreduce_job_gets_the_scripts_versions(lab):
    assert run(lab, "print(*dict(ex.mapreduce('study.py', map=words)))") == ("7", "")


@pytest.mark.slow
def test_the_script_is_imported_with_its_versions(lab):
    assert run(lab, "print(old.submit(version).result())", "state='spawn'") == ("3.1", "")


def test_an_empty_list_accepts_the_machines_version(lab):
    assert run(lab, "print(old.submit(version).result())", "requirements=[]") == ("2.3", "")


@pytest.mark.slow
def test_a_call_raises_if_its_only_machine_cannot_get_the_version(lab):
    output, errors = run(lab, "print(old.submit(rare, 0).exception(), old.submit(version).result())")
    assert output.startswith("rarelib is 1 in the script, but 0.5 on ") and output.endswith("[] 3.1") and not errors


@pytest.mark.slow
@pytest.mark.warns
@pytest.mark.parametrize(
    "call", ["old.actor(Clock).rare().result()", "ex.mapreduce('study.py', map=private_words)"], ids=["actor", "job"]
)
def test_an_actor_or_job_raises_if_no_machine_can_get_the_version(lab, call):
    output, _ = run(lab, f"try: {call}\n    except Exception as error: print(error)")
    assert "lib is 1 in the script, but " in output and ("failed: unfit" in output or "actor" in call)


@pytest.mark.slow
@pytest.mark.warns
def test_a_mapreduce_job_leaves_out_a_machine_that_cannot_get_the_version(lab):
    for number in range(8):
        (lab.folder / f"input{number}.txt").write_text("line\n")
    body = "print(*set(dict(ex.mapreduce([f'input{n}.txt' for n in range(8)], map=rare_words))))"
    assert run(lab, body)[0] == "1"


@pytest.mark.slow
@pytest.mark.warns
def test_a_machine_that_lacks_a_package_is_named_once_and_in_the_status(lab):
    body = """while True:  # The other client may take all the calls of a round.
        [it.result() for it in [ex.submit(rare, n) for n in range(20)]]
        if found := lacks():
            break
    print(found)"""
    output, errors = run(lab, body)
    assert errors.count("is left out, and others run the calls") == 1 and "rarelib is 1" in errors
    assert "'old'" in output and "rarelib is 1" in output and "'new'" not in output


@pytest.mark.slow
def test_a_package_that_no_machine_has_is_only_the_calls_error(lab):
    body = "print({type(it.exception()).__name__ for it in [ex.submit(__import__, 'absent') for _ in range(20)]})"
    body += "; print(next(ex.map(lambda _: 1, range(9))))"
    assert run(lab, body) == ("{'ModuleNotFoundError'}\n1", "")


@pytest.mark.slow
def test_a_password_reaches_no_log(lab):
    (lab.folder / "all.txt").write_text("--extra-index-url https://ann:hunter2-hunter2@index.invalid/simple\ntimelib\n")
    assert run(lab, "print(old.submit(version).result())", "requirements='all.txt'")[0] == "3.1"
    logs = [*lab.folder.glob("*.log"), *lab.folder.glob("first/**/*"), *lab.folder.glob("*/data/logs/**/*")]
    forms = encodings(b"hunter2-hunter2")
    assert logs and not [path for path in logs if path.is_file() and any(it in path.read_bytes() for it in forms)]


def encodings(secret):
    """Return the secret, and the three forms that it can have inside a pickle in Base64."""
    return [secret, *(base64.b64encode(bytes(shift) + secret)[4 * bool(shift) : -4] for shift in range(3))]

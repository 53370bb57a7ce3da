"""A bad command line, file, address or secret gives a one-line error with a remedy, and causes no damage."""

import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import uvloop  # noqa: F401
from tests.cli.by_hand import LIMIT_S, PROGRAM, SECRET, TASKSPRINT, framed, one_line

from tasksprint.apps import find
from tasksprint.cli import commands
from tasksprint.cli.jobs import run, submit  # noqa: F401  # Imported before privileges are dropped.
from tasksprint.limits import WIRE_VERSION
from tasksprint.local.cluster import free_ports
from tasksprint.storage import publish  # noqa: F401
from tasksprint.submitter import job_watch  # noqa: F401  # Imported before privileges are dropped.
from tasksprint.transport.tls import own_keys
from tasksprint.wire import messages as wire

NOBODY = 65_534
Refused = Callable[..., str]


@pytest.fixture
def refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Return a function that runs a command in this process, checks that it fails, and returns its error line."""
    monkeypatch.chdir(tmp_path)
    # The developer's own login must not affect the tests.
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))

    def refused(*words: str, code: int = 2) -> str:
        monkeypatch.setattr(sys, "argv", ["tasksprint", *words])
        with pytest.raises(SystemExit) as ended:
            commands.run_program()
        assert isinstance(ended.value.code, int)
        return one_line(capsys.readouterr().err, ended.value.code, code)

    return refused


@pytest.fixture
def open_folder(refused: Refused, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Change to a temporary directory that other users can enter, unlike pytest's `tmp_path`."""
    with tempfile.TemporaryDirectory() as name:
        os.chmod(name, 0o755)
        monkeypatch.chdir(name)
        yield Path(name)


@contextlib.contextmanager
def as_nobody() -> Iterator[None]:
    """Drop root privileges for the block, since root can read every file."""
    if os.geteuid() != 0:
        yield
        return
    os.setresuid(NOBODY, NOBODY, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


# --- the command line -------------------------------------------------------------------------------------


@pytest.mark.integration
@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("nonsense", "unknown command 'nonsense'; the commands are: run, exec, map, new"),
        ("run", "name an app ("),
        ("run nonsense", "'nonsense' is not an app ("),
        ("run missing.py", "a Python file or a directory"),
        ("run wordcount", "name a file or a folder"),
        ("run wordcount missing", "cannot read missing: no such file"),
        ("run wordcount empty", "no non-empty file in empty"),
        ("run wordcount /dev/null", "neither a file nor a folder"),
        ("run wordcount full parts=many", "parts must be a number"),
        ("run wordcount --args {", "--args is not valid JSON"),
        ("run wordcount full --args {}", "not both"),
        ("run program.py x", "'x' is not name=value"),
        ("run program.py --args {x}", "--args is not valid JSON"),
        ("run program.py x=1 --args {}", "not both"),
        ("run program.py --seed -1", "--seed"),
        ("run program.py --replicas 2", "'2' is not one of '1', '3', '5'"),
        ("run program.py --clients 0", "--clients"),
        ("run program.py --output missing/folder", "missing is not a directory"),
        ('run ""', "name an app ("),
        ('run wordcount ""', "an empty name: use . for the current directory"),
        ('run wordcount full ""', "an empty name"),
        ('run wordcount full --output ""', "an empty name: use . for the current directory"),
        ('run program.py --data-dir ""', "an empty name"),
        ('run program.py --trace ""', "an empty name"),
        ('run --scheduler x --node y --files ""', "an empty name"),
        ('run "" --scheduler x --node y', "'' is not name=value"),
        ('run roots x --box 0 1 --plot ""', "an empty name"),
        ('client --coordinators a:1 --data-dir ""', "an empty name"),
        ("run --scheduler x", "must be given together"),
        ("run --scheduler ' --node y", "cannot be parsed"),
        ("run program.py --nonsense", "--nonsense"),
        ("status", "--coordinators"),
        ("status --coordinators nonsense", "write host:port"),
        ("status --coordinators ,", "is empty"),
        ("status --coordinators a:0", "port 0"),
        ("status --coordinators a:99999", "write host:port"),
        ("status --coordinators a:1 --timeout 0", "--timeout"),
        ("why --coordinators a:1", "JOB"),
        ("coordinator --id 1", "--peers"),
        ("coordinator --id 1 --peers nonsense", "'nonsense' is not ID=host:port"),
        ("coordinator --id 1 --peers 1=a", "write host:port"),
        ("coordinator --id 1 --peers 1=", "is empty"),
        ("coordinator --id 1 --peers 0=a:1", "ID from 1 to 255"),
        ("coordinator --id 1 --peers ²=a:1", "ID from 1 to 255"),
        ("coordinator --id 1 --peers 1=a:1,1=b:2", "named twice"),
        ("coordinator --id 1 --peers 1=a:1,2=a:1", "each with its own address"),
        ("coordinator --id 1 --peers ,", "names 0 coordinators"),
        ("coordinator --id 4 --peers 1=a:1,2=b:2", "--id 4 is not among --peers: 1, 2"),
        (
            "coordinator --id 1 --peers 1=a:1 --client-timeout 1",
            "1 s is too short: clients send a heartbeat every 0.3 s",
        ),
        ("run program.py --client-timeout 1e9", "is too long"),
        ("run program.py --client-timeout nan", "is too long"),
        ("client --coordinators a:1 --listen nonsense", "--listen: 'nonsense' is not a valid address"),
        ("sim --plant nonsense", "no plant 'nonsense'"),
        ("check-node '", "cannot be parsed"),
        ("check-scheduler x --args {", "--args is not valid JSON"),
    ],
)
def test_a_bad_command_line_gives_one_line_and_exit_code_2(
    words: str, message: str, refused: Refused, tmp_path: Path
) -> None:
    (tmp_path / "empty").touch()
    (tmp_path / "full").write_text("a word")
    (tmp_path / "program.py").write_text(PROGRAM)
    assert message in refused(*("" if word == '""' else word for word in words.split()))


@pytest.mark.parametrize("kind", ["file", "folder"])
def test_the_error_names_an_unreadable_input(kind: str, refused: Refused, open_folder: Path) -> None:
    path = open_folder / "input"
    if kind == "file":
        path.write_text("secret words")
    else:
        path.mkdir()
    path.chmod(0)
    find("wordcount").command()  # Import the app before privileges are dropped.
    try:
        with as_nobody():
            assert "input: permission denied" in refused("run", "wordcount", "input")
    finally:
        path.chmod(0o700)


def test_an_unwritable_output_directory_is_reported_before_the_job_starts(refused: Refused, open_folder: Path) -> None:
    (open_folder / "full").write_text("a word")
    (open_folder / "closed").mkdir(mode=0o555)
    open_folder.chmod(0o555)  # A user other than root owns it.
    find("wordcount").command()
    with as_nobody():
        assert "is not writable" in refused("run", "wordcount", "full"), (
            "the default output directory is in the working directory"
        )
        message = refused("run", "wordcount", "full", "--output", "closed/out")
    assert "is not writable: choose another place" in message


def test_an_unusable_data_dir_is_reported(refused: Refused, tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "file").touch()
    for place in ("/proc/nothing", "file/below"):
        assert "cannot write to" in refused("run", "program.py", "--data-dir", place, code=1)
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "thesis").write_text("all my work")
    assert "not empty and holds no cluster" in refused("run", "program.py", "--data-dir", "mine")
    assert (tmp_path / "mine" / "thesis").read_text() == "all my work"
    (tmp_path / "old").mkdir()
    (tmp_path / "old" / "secret").touch(0o600)
    (tmp_path / "old" / "cluster.json").write_text('{"cluster": "c", "coordinators": ["a:1", "b:1", "c:1"]}')
    assert "cluster of 3 coordinators: use --replicas 3" in refused("run", "program.py", "--data-dir", "old")
    (tmp_path / "old" / "cluster.json").write_text('{"cluster": 7')
    assert "cannot be read" in refused("run", "program.py", "--data-dir", "old")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (None, "has no tasksprint.toml"),
        ("scheduler = ", "tasksprint.toml: "),
        ("scheduler = 'a.py'", "node is missing"),
        ("scheduler = 'a.py'\nnode = 7", "node must be a command"),
        ("scheduler = 'a.py'\nnode = ['a', 7]", "node must be a command"),
        ("scheduler = 'a.py'\nnode = []", "node must be a command"),
        ("scheduler = 'a.py'\nnode = ''", "the node's command is empty"),
        ("scheduler = 'a.py'\nnode = \"'\"", "cannot be parsed"),
        ("scheduler = 'a.py'\nnode = 'a.py'\nnodes = 'b.py'", "unknown field 'nodes'"),
        ("scheduler = 'a.py'\nnode = 'a.py'\nargs = [1]", "args must be a table"),
        ("scheduler = 'a.py'\nnode = 'a.py'\nfiles = 'a.py'", "files a list of names"),
        ("scheduler = 'a.py'\nnode = 'a.py'\nfiles = ['../a.py']", "not a plain relative path"),
        ("scheduler = 'a.py'\nnode = 'a.py'\nfiles = ['b.py']", "b.py"),
        (b"scheduler = '\xff'", "tasksprint.toml: "),
    ],
)
def test_a_bad_tasksprint_toml_is_reported(
    text: str | bytes | None, message: str, refused: Refused, tmp_path: Path
) -> None:
    folder = tmp_path / "app"
    folder.mkdir()
    (folder / "a.py").write_text(PROGRAM)
    if text is not None:
        (folder / "tasksprint.toml").write_bytes(text if isinstance(text, bytes) else text.encode())
    assert message in refused("run", "app")


TWO = PROGRAM + "class T(Scheduler):\n    def init(self, args): self.finish('the second')\n"


@pytest.mark.slow
def test_a_scheduler_class_can_be_selected_by_name(tmp_path: Path) -> None:
    """The errors for a file with no scheduler, or with two and no name, are tested in tests/sdk."""
    (tmp_path / "program.py").write_text(TWO)
    done = subprocess.run(
        [*TASKSPRINT, "run", "program.py:T"], cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT_S
    )
    assert (done.returncode, done.stdout) == (0, '"the second"\n'), done.stderr


# --- help --------------------------------------------------------------------------------------------------

HEAVY = ("rich", "uvloop", "msgspec", "numpy", "psutil", "asyncio", "tasksprint.view", "tasksprint.wire")


def test_help_imports_nothing_heavy() -> None:
    code = "import sys; sys.argv = ['tasksprint', '--help']\nfrom tasksprint.cli import main\n"
    code += "try: main()\nexcept SystemExit: pass\n"
    code += f"print([name for name in {HEAVY} if name in sys.modules], file=sys.stderr)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=LIMIT_S)
    assert done.stderr.strip() == "[]"
    assert all(name in done.stdout for name in commands.COMMANDS)


@pytest.mark.parametrize("name", commands.COMMANDS)
def test_each_command_has_help(name: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(sys, "argv", ["tasksprint", name, "--help"])
    with pytest.raises(SystemExit) as ended:
        commands.run_program()
    assert not ended.value.code
    assert f"Usage: tasksprint {name}" in capsys.readouterr().out


# --- unreachable or incompatible coordinators -------------------------------------------------------------


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    path = tmp_path / "secret"
    path.touch(0o600)
    path.write_bytes(SECRET)
    return path


def test_unreachable_coordinators_are_reported_after_the_timeout(refused: Refused, secret: Path) -> None:
    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    with socket.create_server(("127.0.0.1", 0)) as silent:  # This server accepts connections and never responds.
        address = f"{nobody},127.0.0.1:{silent.getsockname()[1]}"
        common = ["--coordinators", address, "--secret-file", str(secret), "--timeout", "0.4"]
        for words in (["status"], ["logs", "0" * 32], ["submit", "--job", "0" * 32]):
            message = refused(*words, *common, code=1)
            assert "no coordinator answered within 0.4 s" in message
            assert nobody in message and "is a majority of the cluster running?" in message


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda path: None, "no secret in"),
        (lambda path: path.write_bytes(b"short"), "16 to 4096 are needed"),
        (lambda path: (path.write_bytes(SECRET), path.chmod(0o644)), "chmod 600"),
        (lambda path: path.mkdir(), "not a regular file"),
    ],
)
def test_an_unusable_secret_file_is_reported(
    make: Callable[[Path], object], message: str, refused: Refused, tmp_path: Path
) -> None:
    path = tmp_path / "secret"
    if message.startswith("16"):
        path.touch(0o600)
    make(path)
    for words in (["status"], ["client"]):
        assert message in refused(*words, "--coordinators", "a:1", "--secret-file", str(path), code=1)


def test_a_protocol_version_mismatch_is_reported(refused: Refused, secret: Path) -> None:
    """The fake coordinator sends a handshake with another version and then closes the connection."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def old() -> None:
            accepted, _ = server.accept()
            with own_keys().accepting.wrap_socket(accepted, server_side=True) as connection:
                connection.recv(4096)
                hello = wire.Hello(WIRE_VERSION + 1, "tasksprint", "submit", "coordinator 1", b"n" * 32)
                connection.sendall(framed(wire.encode(hello)))
                connection.recv(4096)

        thread = threading.Thread(target=old)
        thread.start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        message = refused("status", "--coordinators", address, "--secret-file", str(secret), code=1)
        thread.join(LIMIT_S)
    assert f"versions {WIRE_VERSION + 1} and {WIRE_VERSION} are incompatible: install the same release" in message


@pytest.mark.integration
def test_a_server_that_is_not_tasksprint_is_reported(refused: Refused, secret: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:

        def other() -> None:
            connection, _ = server.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        thread = threading.Thread(target=other)
        thread.start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        message = refused("status", "--coordinators", address, "--secret-file", str(secret), code=1)
        thread.join(LIMIT_S)
    assert "the connection is not encrypted: are both sides TaskSprint, of the same release?" in message


@pytest.mark.slow
def test_a_client_that_cannot_connect_logs_why_it_is_waiting(tmp_path: Path) -> None:
    (tmp_path / "secret").touch(mode=0o600)
    (tmp_path / "secret").write_bytes(SECRET)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    words = ["client", "--coordinators", address, "--data-dir", "client", "--secret-file", "secret"]
    with subprocess.Popen([*TASKSPRINT, *words], cwd=tmp_path, stderr=subprocess.PIPE, text=True) as client:
        try:
            assert client.stderr is not None
            message = client.stderr.readline()
        finally:
            client.terminate()
    assert f": no coordinator has accepted this client yet ({address}: connection refused" in message
    assert message.endswith("--join and a new token; still retrying\n")

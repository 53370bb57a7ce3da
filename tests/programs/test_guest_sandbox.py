"""A guest's program sees nothing of the daemon's account, but can use Python and install packages."""

import json
import os
import shutil
import subprocess
import sys
import textwrap
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from tests.private_index import PASSWORD, private_index, private_proxy, site_certificates
from tests.toy_packages import install, publish
from tests.waiting import TIMEOUT_S

from tasksprint.basics.install_command import find_uv
from tasksprint.programs.index_relay import IndexRelay
from tasksprint.programs.inherited import clean_environment
from tasksprint.programs.sandbox import BWRAP, KEYS, NoSandbox, Sandbox
from tasksprint.sdk import inheritance

pytestmark = pytest.mark.integration
needs_uv = pytest.mark.skipif(not find_uv(), reason="needs uv")

INSTALL = """
import os, sys
from tasksprint.worker.caller_code.requirements import provide_for_job
from tasksprint.worker.packages import installer
if sys.argv[1] == "pip":
    installer.find_uv = lambda: None
provide_for_job({"lines": sys.argv[2:], "files": []})
import onsite
print(onsite.VERSION, open("/proc/1/environ").read(), os.environ)
"""


@pytest.fixture
def run(request, tmp_path, monkeypatch):
    """Run a command in the sandbox of a daemon whose home and temporary directory are `home` and `temporary`."""
    for name in ("home/.tasksprint/client/jobs/one/work", "temporary", "memory"):
        (tmp_path / name).mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "temporary"))
    monkeypatch.delenv("TASKSPRINT_HOME", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "temporary"))
    for module in ("sandbox", "guest_files"):
        monkeypatch.setattr(f"tasksprint.programs.{module}.RAM_DISK", str(tmp_path / "memory"))
    try:
        sandbox = Sandbox(client := tmp_path / "home/.tasksprint/client", list, getattr(request, "param", KEYS))
    except NoSandbox as error:
        pytest.skip(str(error))

    def run(*command, user="bob", settings=None, **variables):
        variables |= inheritance.of_user(user, is_guest=user != "owner")
        environment = clean_environment(variables | {inheritance.INSTALLER: json.dumps(settings or {})})
        argv = sandbox.around(command if command[1:] else ["sh", "-c", *command], client / "jobs/one/work", environment)
        return subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    yield run
    sandbox.close()


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(textwrap.dedent(text))


@pytest.mark.parametrize("run", [KEYS, BWRAP], indirect=True)
def test_each_guest_has_its_own_home_and_temporary_directories(run, tmp_path):
    places = ["home", "temporary", "memory", "."]
    write({f"{each}/note": "private\n" for each in places})
    folders = " ".join(str(tmp_path / each) for each in places)
    look = f"for each in {folders}; do cat $each/note; done"
    assert not run(f"{look}; for each in {folders}; do echo guest > $each/note; done").stdout
    assert run(look).stdout.split() == ["guest"] * 4 and not run(look, user="eve").stdout
    assert run(look, user="owner").stdout.split() == ["private"] * 4


def test_python_and_its_packages_are_readable_in_the_home_but_not_writable(run, tmp_path, monkeypatch):
    """The interpreter is reached through links, and three editable projects are installed in three ways."""
    home, packages = tmp_path / "home", tmp_path / "home/envs/one/site-packages"
    (home / "pythons").mkdir()
    (home / "pythons/latest").symlink_to(sys.base_prefix)
    (home / "python").symlink_to(
        Path("pythons/latest", os.path.relpath(os.path.realpath(sys.executable), sys.base_prefix))
    )
    write({f"home/{each}/{each}.py": "" for each in ("listed", "mapped", "hooked")})
    write(dict.fromkeys(["home/listed/.env", "home/mapped/notes", "home/envs/notes"], "private"))
    origin = {"url": (home / "hooked").as_uri(), "dir_info": {"editable": True}}
    (install(packages, "toy", "1") / "direct_url.json").write_text(json.dumps(origin))
    monkeypatch.setattr(sys, "executable", str(home / "python"))
    monkeypatch.setattr(sys, "path", [*sys.path, str(packages), str(home / "listed")])
    monkeypatch.setitem(sys.modules, "__editable___finder", type("_", (), {"MAPPING": {"m": f"{home}/mapped/mapped"}}))
    path = ":".join(map(str, [packages, home / "listed", home / "mapped", home / "hooked"]))
    done = run(f"PYTHONPATH={path} ~/python -c 'import toy, listed, mapped, hooked; print(1)'; grep -rs private ~")
    assert done.stdout == "1\n", done.stderr
    for folder in (packages, sys.prefix, "/etc"):
        assert run(f"test -w {folder}").returncode


def test_a_link_that_a_guest_leaves_in_its_home_does_not_lead_the_next_sandbox_out(run, tmp_path):
    (tmp_path / "outside").mkdir()
    assert not run(f"cd; mv .tasksprint old && ln -s /oldroot{tmp_path}/outside .tasksprint").returncode
    assert not run("touch file").returncode and not os.listdir(tmp_path / "outside")


def test_the_files_with_the_installers_passwords_are_hidden_wherever_they_are(run, tmp_path):
    names = ["PIP_CONFIG_FILE", "UV_CONFIG_FILE", "NETRC", "SSL_CLIENT_CERT"]
    write({f"shown/{name}": f"# {PASSWORD}" for name in names} | {"shown/other": "visible"})
    settings = {name: str(tmp_path / "shown" / name) for name in names} | {"UV_PUBLISH_TOKEN": PASSWORD}
    output = run(f"env; cat {tmp_path}/shown/*", settings=settings, PYTHONPATH=str(tmp_path / "shown")).stdout
    assert output.endswith("visible") and PASSWORD not in output


def installs(run, settings, *lines, installer="uv"):
    done = run(sys.executable, "-c", INSTALL, installer, *lines or ["onsite"], settings=settings)
    assert done.stdout.startswith("1 ") and PASSWORD not in done.stdout, done.stderr


LOGIN = f"ann:{PASSWORD}@"
SETTINGS = {
    "variable": ({"PIP_INDEX_URL": f"http://{LOGIN}HOST/simple"}, {}),
    "json": ({"UV_DEFAULT_INDEX": f"http://{LOGIN}HOST/json"}, {}),
    "links": ({"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": f"http://{LOGIN}HOST/simple//"}, {}),
    "directory": ({"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "~/wheels"}, {}),
    "pip.conf": (
        {}, {
            "home/.config/pip/pip.conf": "[global]\nindex-url = http://HOST/simple",
            "home/.netrc": f"machine 127.0.0.1 login ann password {PASSWORD}",
        },
    ),
    "uv.toml": (
        {"UV_INDEX_THE_SITE_USERNAME": "ann", "UV_INDEX_THE_SITE_PASSWORD": PASSWORD},
        {"home/.config/uv/uv.toml": '[[index]]\nname = "the-site"\nurl = "http://HOST/simple"\ndefault = true'},
    ),
}  # fmt: skip


@needs_uv
@pytest.mark.parametrize(
    ("case", "installer"),
    [
        *((case, "uv") for case in SETTINGS),
        *(pytest.param(case, "pip", marks=pytest.mark.slow) for case in ("variable", "links")),
    ],
)
def test_a_guest_installs_from_the_machines_index_without_its_password(run, tmp_path, case, installer):
    publish(tmp_path / "home/wheels", "onsite", "1")
    with private_index(tmp_path / "home/wheels") as port:
        settings, files = (
            {k: it.replace("HOST", f"127.0.0.1:{port}") for k, it in each.items()} for each in SETTINGS[case]
        )
        write(files)
        installs(run, settings, installer=installer)


@needs_uv
@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("whose", ["machine's", "guest's"])
def test_a_guest_installs_through_the_machines_proxy_without_its_password(run, tmp_path, scheme, whose):
    publish(tmp_path / "wheels", "onsite", "1")
    tls = site_certificates(tmp_path / "home", "DNS:index.invalid") if scheme == "https" else None
    with private_index(tmp_path / "wheels", tls) as index, private_proxy(index) as proxy:
        url = f"{scheme}://{LOGIN}index.invalid/simple"
        settings = {f"{scheme}_proxy": f"http://{LOGIN}127.0.0.1:{proxy}", "PIP_CERT": str(tmp_path / "home/site.pem")}
        if whose == "machine's":
            installs(run, settings | {"PIP_INDEX_URL": url})
        else:
            installs(run, settings, f"--index-url {url}", "onsite")


def test_the_relay_serves_only_what_a_page_lists_and_only_with_its_key(tmp_path):
    wheel, relay = publish(tmp_path, "onsite", "1"), IndexRelay()
    other = publish(tmp_path, "other", "1")

    def status(url, **proxies):
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler(proxies)).open(url) as response:
                return response.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    with private_index(tmp_path) as port:
        url = relay.address_of(f"http://{LOGIN}127.0.0.1:{port}/simple", is_index=True)
        root = url.rsplit("/", 2)[0]
        paths = [f"onsite/{wheel.name}", f"onsite/{other.name}", f"../files/{other.name}", "../"]
        assert [status(url + each) for each in paths] == [200, 404, 404, 404]
        assert (status(f"{root}/guess/onsite/"), status("http://index.invalid/", http=root)) == (404, 407)
    relay.close()

"""uv and pip install what a machine lacks from a local index, in the script's versions."""

import hashlib
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.private_index import site_certificates
from tests.toy_packages import install, only_index, publish, served

from tasksprint.executor.caller_code import archives
from tasksprint.executor.caller_code.requirements import Requirements
from tasksprint.worker.packages import children, distributions, installer, provision
from tasksprint.worker.packages.plan import PYPI_FILES, NotInstalled

pytestmark = pytest.mark.integration


@pytest.fixture(params=["uv", *(pytest.param(name, marks=pytest.mark.slow) for name in ("pip", "ensurepip"))])
def lab(request, tmp_path, monkeypatch):
    """A script and a machine, with the packages in the directories `script` and `machine`."""
    monkeypatch.chdir(tmp_path)
    for name, value in only_index(index := tmp_path / "index").items():
        monkeypatch.setenv(name, value)
    if request.param != "uv":
        monkeypatch.setattr(installer, "find_uv", lambda: None)
        find_spec = installer.find_spec
        monkeypatch.setattr(installer, "find_spec", lambda name: find_spec(name) if name == request.param else None)
    if (chosen := installer.choose()) is None or (request.param == "uv" and chosen.name != "uv"):
        pytest.skip(f"needs {request.param}")
    for package in [("arrays", "1.26"), ("arrays", "2.4"), ("sampler", "1.0", "arrays"), ("modern", "1", "arrays>=2")]:
        publish(index, *package)
    listed, locks = distributions.installed, []
    monkeypatch.setattr(provision, "_locks", locks)
    monkeypatch.setenv("PATH", os.environ["PATH"])
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "machine"))

    def provide(argument):
        """Return the versions of what the machine installs."""
        with monkeypatch.context() as patch:
            patch.setattr(distributions, "installed", lambda folders=("script",): listed(folders))
            plan = Requirements(argument).plan(archives.embed)
        lab.folders = [str(provision.installed(plan, listed(["machine"]), [tmp_path / "home"], bytes))]
        children.pass_on(lab.folders)
        lab.ruled_out = provision.ruled_out(Path(lab.folders[0]))
        return {name: each.version for name, each in listed(lab.folders).items()}

    yield (lab := SimpleNamespace(provide=provide, index=index, name=chosen.name))
    for lock in locks:
        os.close(lock)


def test_a_line_that_repeats_a_private_package_of_the_script_is_left_for_later(lab):
    install("script", "arrays", "1.0+site")
    assert lab.provide(["arrays==1.0+site"]) == {} and not lab.ruled_out
    assert lab.provide(["arrays==1.0+site", "sampler"]) == {"sampler": "1.0"} and not lab.ruled_out


def test_what_matches_stays_even_if_no_index_has_it(lab):
    for place in ("script", "machine"):
        install(place, "arrays", "1.0+site")
    assert lab.provide(["sampler"]) == {"sampler": "1.0"}
    assert not Path(lab.folders[0], "sampler", "__init__.py").stat().st_mode & 0o222
    (lab.index / "sampler-1.0-py3-none-any.whl").unlink()
    assert lab.provide(["sampler"]) == {"sampler": "1.0"}


@pytest.mark.parametrize(
    ("line", "version"),
    [("sampler", "1.26"), ("arrays>1", "1.26"), ("arrays==2.4", "2.4"), ("arrays>2", "2.4"), ("modern", "2.4")],
)
def test_the_scripts_version_is_installed_unless_the_requirements_rule_it_out(lab, line, version):
    install("script", "arrays", "1.26")
    install("script", "sampler", "1.0", "arrays")
    install("machine", "arrays", "1.5")
    assert lab.provide([line])["arrays"] == version
    assert ("arrays" in lab.ruled_out) == (line != "sampler")
    assert Path("machine/arrays/__init__.py").read_text() == "VERSION = '1.5'\n"


def test_a_version_that_the_machine_cannot_get_is_left_to_the_call_that_imports_it(lab):
    install("script", "arrays", "1.0+laptop")
    assert lab.provide(["sampler"]) == {"sampler": "1.0", "arrays": "2.4"} and not lab.ruled_out


def test_one_impossible_version_does_not_free_the_others(lab):
    publish(lab.index, "sampler", "2.0")
    install("script", "arrays", "1.26")
    install("script", "sampler", "1.0", "arrays")
    assert lab.provide(["modern", "sampler"]) == {"modern": "1", "arrays": "2.4", "sampler": "1.0"}


def test_a_local_wheel_replaces_a_package_of_the_same_version(lab):
    install("machine", "own", "1")
    wheel = publish(Path("my wheels"), "own", "1", 'arrays==1.26; extra == "fast"')
    assert lab.provide([f"{wheel}[fast]"])["own"] == "1"


def test_a_lock_file_is_installed_with_its_hashes(lab):
    text = 'lock-version = "1.0"\n[[packages]]\nname = "arrays"\nversion = "2.4"\nwheels = [{{hashes.sha256 = "{}"}}]'
    install("script", "arrays", "1.26")
    Path("pylock.toml").write_text(text.format("0" * 64))
    with pytest.raises(NotInstalled, match=r"(?i)hash"):
        lab.provide("pylock.toml")
    digest = hashlib.sha256((lab.index / "arrays-2.4-py3-none-any.whl").read_bytes()).hexdigest()
    Path("pylock.toml").write_text(text.format(digest))
    assert lab.provide("pylock.toml") == {"arrays": "2.4"}


def test_the_index_of_a_lock_file_is_used_if_the_machines_lacks_a_package(lab, tmp_path, monkeypatch):
    wheel = publish(tmp_path / "simple" / "private", "private", "1")
    (wheel.parent / "index.html").write_text(f'<a href="{wheel.name}">{wheel.name}</a>')
    (tmp_path / "empty").mkdir()
    monkeypatch.delenv("PIP_NO_INDEX")
    monkeypatch.setenv("PIP_INDEX_URL", (tmp_path / "empty").as_uri())
    Path("pylock.toml").write_text(
        f'lock-version = "1.0"\n[[packages]]\nname = "private"\nversion = "1"\nindex = "{wheel.parents[1].as_uri()}"\n'
        f'wheels = [{{hashes.sha256 = "{hashlib.sha256(wheel.read_bytes()).hexdigest()}"}}]'
    )
    assert lab.provide("pylock.toml") == {"private": "1"}


@pytest.mark.parametrize("case", ["absent", "unrelated", "unreachable", "no hashes"])
def test_a_wheel_that_the_machines_index_lacks_comes_from_the_url_of_pip_lock(lab, tmp_path, monkeypatch, case):
    def entry(wheel, url):
        name, version = wheel.name.split("-")[:2]
        digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
        return f'{{name = "{name}", version = "{version}", wheels = [{{url = "{url}", hashes.sha256 = "{digest}"}}]}}'

    private, public = publish(tmp_path / "private", "own", "1"), lab.index / "arrays-2.4-py3-none-any.whl"
    if case in ("unrelated", "no hashes"):
        publish(lab.index, "own", "1", code={"unrelated.py": ""})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        if case == "unreachable":
            use_only_pip_conf(monkeypatch, f"retries = 0\nindex-url = http://127.0.0.1:{closed.getsockname()[1]}")
        other = entry(public, public.as_uri() if case == "unreachable" else PYPI_FILES + public.name)
        other = '{name = "arrays", version = "2.4"}' if case == "no hashes" else other
        Path("pylock.toml").write_text(
            f'lock-version = "1.0"\npackages = [{entry(private, private.as_uri())}, {other}]'
        )
        assert lab.provide("pylock.toml") == {"own": "1", "arrays": "2.4"}
    assert Path(lab.folders[0], "own").is_dir()


def test_the_project_around_the_installer_has_no_say(lab, monkeypatch):
    monkeypatch.delenv("UV_NO_CONFIG")
    monkeypatch.setenv("UV_OVERRIDE", "overrides.txt")
    Path("overrides.txt").write_text("arrays==2.4")
    Path("pyproject.toml").write_text(
        '[project]\nname="p"\nversion="1"\n[tool.uv]\noverride-dependencies=["arrays==2.4"]'
    )
    assert lab.provide(["arrays==1.26"]) == {"arrays": "1.26"}


@pytest.mark.parametrize("lab", ["uv"], indirect=True)
@pytest.mark.parametrize(
    "line", ["arrays==1.26", "arrays<2 ; os_name == 'posix'", "index/arrays-1.26-py3-none-any.whl"]
)
def test_a_requirement_that_the_machine_has_overridden_is_an_error(lab, tmp_path, monkeypatch, line):
    monkeypatch.delenv("UV_NO_CONFIG")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    Path("uv").mkdir()
    Path("uv/uv.toml").write_text('override-dependencies = ["arrays==2.4"]')
    with pytest.raises(NotInstalled, match=r"override-dependencies(?s:.*)arrays"):
        lab.provide([line])


def test_the_lock_file_of_uv_is_installed(lab):
    if lab.name != "uv":
        pytest.skip("the script needs uv")
    Path("pyproject.toml").write_text('[project]\nname = "p"\nversion = "1"\ndependencies = ["sampler", "arrays<2"]')
    subprocess.run([installer.find_uv(), "lock", "-q", "--no-cache", "--python", sys.executable], check=True)
    assert lab.provide("uv.lock") == {"arrays": "1.26", "sampler": "1.0"}


def test_a_failure_has_the_installers_words_and_no_password(lab, tmp_path):
    with pytest.raises(NotInstalled, match=rf"{lab.name} cannot install absent (?s:.*)absent") as raised:
        lab.provide(["--extra-index-url https://ann:hunter2@index.invalid/simple", "absent"])
    assert "hunter2" not in str(raised.value)
    assert not [path for path in (tmp_path / "home").rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()]


def output_of(*command):
    return subprocess.check_output(command, text=True).strip()


def use_only_pip_conf(monkeypatch, text):
    if installer.find_uv():
        monkeypatch.setattr(installer, "find_spec", lambda name: None)  # An environment from uv has no pip.
    for name in [each for each in os.environ if each.startswith(("PIP_", "UV_")) and each != "UV_NO_CONFIG"]:
        monkeypatch.delenv(name)
    Path("pip.conf").write_text(f"[global]\nno-cache-dir = true\n{text}")
    monkeypatch.setenv("PIP_CONFIG_FILE", os.path.abspath("pip.conf"))


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_the_index_and_the_certificate_in_pip_conf_are_used(lab, tmp_path, monkeypatch):
    tls = site_certificates(tmp_path, "IP:127.0.0.1")
    publish(tmp_path / "mirror" / "onsite", "onsite", "1")
    with served(tmp_path / "mirror", tls) as url:
        use_only_pip_conf(monkeypatch, f"index-url = {url}\ncert = {tmp_path}/site.pem\n")
        for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
            monkeypatch.delenv(name, raising=False)
        assert lab.provide(["onsite"]) == {"onsite": "1"}


def test_an_extra_index_hides_no_version_of_the_main_one(lab, tmp_path, monkeypatch):
    publish(tmp_path / "main" / "fetcher", "fetcher", "2")
    publish(tmp_path / "extra" / "fetcher", "fetcher", "1")
    with served(tmp_path) as url:
        use_only_pip_conf(monkeypatch, f"index-url = {url}/main\n")
        assert lab.provide([f"--extra-index-url {url}/extra", "fetcher==2"]) == {"fetcher": "2"}


def test_a_url_gives_what_it_has_now(lab, tmp_path, monkeypatch):
    with served(tmp_path) as url:
        use_only_pip_conf(monkeypatch, "no-index = true\n")
        for text in ("faulty", "fixed"):
            wheel = publish(tmp_path, "kit", "1", code={"kit.py": text})
            os.utime(wheel, (when := 1000 * ord(text[1]), when))
            lab.provide([f"kit @ {url}/{wheel.name}"])
            assert Path(lab.folders[0], "kit.py").read_text() == text
            os.close(provision._locks.pop())
    assert len(list(Path("home").glob("environment-*"))) == 1


def test_child_processes_get_the_packages_and_their_commands(lab):
    install("machine", "gauge", "1")
    code = {
        "gauge.py": "import msgspec\ndef main(): print(2)",
        "INFO/entry_points.txt": "[console_scripts]\ng=gauge:main",
    }
    publish(lab.index, "gauge", "2", code=code)
    lab.provide(["gauge==2"])
    assert output_of("g") == output_of(sys.executable, "-c", "import gauge; gauge.main()") == "2"


@pytest.mark.parametrize("lacked", ["flow", "extra"])
def test_a_plugin_inside_another_package_is_found(lab, lacked):
    for name, code in {"flow": {"flow/__init__.py": "A = 1"}, "extra": {"flow/extra.py": "B = 2"}}.items():
        (publish if name == lacked else install)(lab.index if name == lacked else "machine", name, "1", code=code)
    lab.provide([lacked])
    assert output_of(sys.executable, "-c", "import flow.extra; print(flow.A, flow.extra.B)") == "1 2"


def test_the_lock_files_of_pdm_and_pip_are_installed(lab):
    publish(Path("wheels"), "own", "1")
    Path("pylock.toml").write_text("""
        lock-version = "1.0"
        default-groups = ["default"]
        packages = [
            {name = "arrays", version = "2.4", marker = "os_name == 'posix' and 'default' in dependency_groups"},
            {name = "sampler", version = "1.0", marker = "'dev' in dependency_groups or 'all' in extras"},
            {name = "own", version = "1", wheels = [{path = "wheels/own-1-py3-none-any.whl"}]},
            {name = "tasksprint", directory = {path = "absent"}},
        ]""")
    assert lab.provide("pylock.toml") == {"arrays": "2.4", "own": "1"}

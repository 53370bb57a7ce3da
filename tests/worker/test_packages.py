"""A worker's view of its packages, without running an installer."""

import base64
import hashlib
import importlib.metadata
import os
import shlex
import subprocess
import sys

import pytest
from tests.toy_packages import as_by_pip, install

from tasksprint.deploy import host, keepalive
from tasksprint.executor.caller_code import archives
from tasksprint.executor.caller_code.requirements import Requirements
from tasksprint.worker.caller_code.requirements import provide
from tasksprint.worker.packages import distributions, environments, file_digests, installer, pip_settings


def test_the_versions_are_those_that_importlib_finds(tmp_path):
    install(tmp_path, "local", "2.1+cpu").rename(tmp_path / "local-2.1_cpu.dist-info")
    (tmp_path / "Old_One.egg-info").write_text("Metadata-Version: 1.0\nName: Old.One\nVersion: 3\n")
    found = distributions.installed([str(tmp_path), "missing"])
    assert {name: each.version for name, each in found.items()} == {"local": "2.1+cpu", "old-one": "3"}
    for name in ("msgspec", "pytest", "numpy"):
        assert distributions.installed()[name].version == importlib.metadata.version(name)


def test_what_an_interrupted_pip_has_left_is_no_package(tmp_path):
    install(tmp_path, "gauge", "1.9").rename(tmp_path / "~auge-1.9.dist-info")
    install(tmp_path, "gauge", "2.0")
    assert {name: it.version for name, it in distributions.installed([str(tmp_path)]).items()} == {"gauge": "2.0"}


def survey(info):
    return file_digests.survey(distributions.Distribution("1", str(info)))


def test_the_digest_of_a_package_does_not_depend_on_its_installer_or_its_accelerators(tmp_path):
    code = {"toy/__init__.py": "", "toy/table.json": "[]"}
    others = {"bin/toy": "#!/other/python", "LICENSE": "", "toy/__pycache__/a.pyc": "", "toy/fast.so": ""}
    plain = install(tmp_path / "a", "toy", "1", code=code)
    assert survey(plain) == survey(as_by_pip(install(tmp_path / "b", "toy", "1", code=code | others), "linux_x86_64"))


def test_a_file_is_read_only_if_it_is_newer_than_the_installation_or_has_another_size(tmp_path, monkeypatch):
    info = as_by_pip(install(tmp_path, "toy", "1", code={"toy/__init__.py": "", "toy/table.json": "[1]"}))
    with monkeypatch.context() as patch:
        patch.delattr(file_digests, "checksum")
        first = survey(info)
    for text, time_s in [("[1]", 4e9), ("[2]", 4e9), ("[12]", 0)]:
        (tmp_path / "toy/table.json").write_text(text)
        os.utime(tmp_path / "toy/table.json", (time_s, time_s))
        found = survey(info)
        assert (found.digest != first.digest) == (found.edited == {"toy/table.json"}) == (text != "[1]")


def test_a_file_that_another_package_has_overwritten_is_not_the_users_edit(tmp_path):
    for name in ("vision", "headless"):
        as_by_pip(install(tmp_path, name, "1", code={"vision.py": f"EDITION = {name!r}"}), "linux_x86_64")
    assert file_digests.of_script(distributions.installed([str(tmp_path)])) == ({}, [])


def test_a_shared_namespace_does_not_count_as_a_module_of_the_package(tmp_path):
    paths = ["space/own/__init__.py", "space/own/deep.py", "one.py", "fast.cpython-311.so", "_hack.py", "../bin/x.py"]
    (install(tmp_path, "toy", "1") / "RECORD").write_text("".join(f"{path},,\n" for path in paths))
    assert distributions.installed([str(tmp_path)])["toy"].modules() == {"space.own", "one", "fast", "_hack"}


def test_a_machine_with_the_scripts_environment_installs_and_writes_nothing(tmp_path):
    plan, finders = Requirements("environment").plan(archives.embed), sys.meta_path.copy()
    plan = plan._replace(versions={name: f"{distributions.public(it)}+cpu" for name, it in plan.versions.items()})
    assert provide(plan, tmp_path, tmp_path, bytes) == ([], []) and not os.listdir(tmp_path)
    assert sys.meta_path == finders


@pytest.mark.parametrize("is_required", [False, True])
def test_forgetting_a_host_removes_the_environments_that_are_not_in_use(tmp_path, monkeypatch, is_required):
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))
    user = tmp_path / "requirements" / "user-1"
    environments.use(user / "old").close()
    environments.write_protect(install(user / "old" / "overlay", "toy", "1").parent)
    (folder := tmp_path / "hosts" / "lab").mkdir(parents=True)
    if is_required:
        keepalive.renew(folder)
    with environments.use(user / "used"):
        host.stop_host(folder, forget=True)
    assert sorted(os.listdir(user)) == ["old"] * is_required + ["used"]


def test_uv_gets_the_settings_of_pip_unless_it_has_its_own(tmp_path):
    (file := tmp_path / "pip.conf").write_text(
        "[install]\nindex_url = https://b.invalid\n[global]\nindex-url = https://a.invalid\ntimeout = 2.5\n"
        "extra-index-url =\n  https://c.invalid\n  https://d.invalid\ntrusted-host = a.invalid\n"
    )
    given = {"PIP_CONFIG_FILE": str(file), "PIP_TRUSTED_HOST": "b.invalid", "UV_NO_CONFIG": "1"}
    expected = {
        "UV_INDEX_URL": "https://b.invalid", "UV_EXTRA_INDEX_URL": "https://c.invalid https://d.invalid",
        "UV_INSECURE_HOST": "b.invalid", "UV_HTTP_TIMEOUT": "2", "UV_INDEX_STRATEGY": "unsafe-best-match",
    }  # fmt: skip
    assert pip_settings.for_uv(given).environment.items() >= expected.items()
    assert pip_settings.for_uv(given | {"PIP_NO_INDEX": "yes"}).arguments == ["--no-index"]
    assert "UV_INDEX_URL" not in pip_settings.for_uv(given, has_index_url=True).environment
    assert "UV_INDEX_URL" not in pip_settings.for_uv(given | {"UV_DEFAULT_INDEX": "https://e.invalid"}).environment


def test_a_machine_without_tasksprint_gets_those_settings_as_shell_code():
    given = {"PIP_CONFIG_FILE": os.devnull, "PIP_INDEX_URL": "https://a.invalid/$x'", "PIP_NO_INDEX": "1"}
    code = f'eval "$("$0" -I -S {shlex.quote(pip_settings.__file__)})"; echo "$UV_INDEX_URL" "$@"'
    printed = subprocess.check_output(["/bin/sh", "-c", code, sys.executable, "uv"], env=given | {"UV_NO_CONFIG": "1"})
    assert printed == b"https://a.invalid/$x' uv --no-index\n"


@pytest.mark.parametrize("kept", ["1.9", "1.10"])
def test_the_version_is_that_of_the_code_whatever_metadata_is_left(tmp_path, kept):
    install(tmp_path / "first", "toy", "0.5")
    (tmp_path / "first" / "toy" / "__init__.py").unlink()
    for version in ("1.9", "1.10"):
        digest = base64.urlsafe_b64encode(hashlib.sha256(version.encode()).digest()).decode().rstrip("=")
        (install(tmp_path / "second", "toy", version) / "RECORD").write_text(f"toy/__init__.py,sha256={digest},3\n")
    (tmp_path / "second" / "toy" / "__init__.py").write_text(kept)
    assert distributions.installed([str(tmp_path / "first"), str(tmp_path / "second")])["toy"].version == kept


def test_a_slow_installer_reports_its_last_line(tmp_path, monkeypatch):
    monkeypatch.setattr(installer, "QUIET_S", 0.01)
    monkeypatch.setattr(installer, "PROGRESS_S", 0.01)
    done = tmp_path / "done"
    code = f"import os, time\nprint('a\\nDownloading b')\nwhile not os.path.exists('{done}'): time.sleep(0.01)\nexit(1)"

    def progress(text):
        if text.endswith("s: Downloading b"):
            done.touch()

    slow = installer.Installer("uv", [sys.executable, "-uSc", code.replace("exit(", "os._exit(")], {})
    assert slow.install(tmp_path / "python", tmp_path, [], progress) == "a\nDownloading b"


def test_the_path_of_the_overlay_is_not_reported_as_progress(tmp_path, monkeypatch):
    monkeypatch.setattr(installer, "QUIET_S", 0.01)
    monkeypatch.setattr(installer, "PROGRESS_S", 0.01)
    reports, script = [], "echo Using Python 3 at /overlay; touch said; until test -e done; do sleep 0.01; done"
    monkeypatch.chdir(tmp_path)

    def progress(text):
        reports.append(text.partition(": ")[2])
        if (tmp_path / "seen").exists():
            (tmp_path / "done").touch()
        if (tmp_path / "said").exists():
            (tmp_path / "seen").touch()

    installer.Installer("uv", ["sh", "-c", script], os.environ).install(tmp_path / "python", tmp_path, [], progress)
    assert set(reports) == {"uv is resolving"}

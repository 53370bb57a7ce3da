"""A process gets the script's version of a package when it first asks for it, or an error."""

import json
import os
import pickle
import socket
import subprocess
import sys
import sysconfig
import textwrap
from pathlib import Path

import pytest
from tests.toy_packages import as_by_pip, install, only_index, publish
from tests.waiting import TIMEOUT_S

from tasksprint.executor.caller_code import archives
from tasksprint.executor.caller_code.requirements import Requirements
from tasksprint.worker.packages import distributions, installer

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not installer.find_uv(), reason="needs uv")]

PLATFORM = sysconfig.get_platform().replace("-", "_")
WORKER = """
import pickle, subprocess, sys
from tasksprint.worker.caller_code.requirements import provide_for_job
provide_for_job(pickle.load(sys.stdin.buffer))
try:
{}
except Exception as error:
    print(type(error).__name__, error)
"""


@pytest.fixture
def call(tmp_path, monkeypatch):
    """Run code as a worker with the packages in `machine`, for a script with those in `script`. Return its output."""
    monkeypatch.chdir(tmp_path)
    (index := tmp_path / "index").mkdir()
    base = os.environ | only_index(index) | {"PYTHONPATH": str(tmp_path / "machine"), "TASKSPRINT_HOME": "home"}

    def run(code, requirements="environment", **variables):
        listed = distributions.installed
        with monkeypatch.context() as patch:
            patch.setattr(distributions, "installed", lambda: listed(["script"]))
            fields = Requirements(requirements).plan(archives.embed).as_setting()[-1]
        command = [sys.executable, "-c", WORKER.format(textwrap.indent(code, "    "))]
        options = {"input": pickle.dumps(fields), "env": base | variables, "timeout": TIMEOUT_S}
        return subprocess.check_output(command, **options).decode().strip()

    return run


def both(*package, code=None):
    """Install a package for the script, and publish it."""
    publish(Path("index"), *package, code=code)
    return install("script", *package, code=code)


def installed():
    return sorted(path.stem for path in Path("home").glob("*/*/*/packages/*.dist-info"))


def test_only_what_is_imported_is_installed_with_its_dependencies(call):
    for package in [("sampler", "1", "arrays"), ("arrays", "1.26"), ("notebook", "7")]:
        both(*package)
    publish(Path("index"), "arrays", "2.4")
    install("machine", "arrays", "2.4")
    install("script", "private", "1")
    assert call("import sampler; print(sampler.VERSION)") == "1"
    assert installed() == ["arrays-1.26", "sampler-1"]
    assert call("import sampler, arrays; print(arrays.VERSION)", UV_FIND_LINKS="absent") == "1.26"


def test_an_optional_import_does_not_hide_a_package_that_cannot_be_installed(call):
    install("script", "fast", "2")
    output = call("try: import fast\nexcept ImportError: print('slow')")
    assert output.startswith("NotInstalled fast is 2 in the script, but missing on ")


def test_a_machine_keeps_its_own_build_and_what_the_script_lacks(call):
    as_by_pip(install("script", "tensors", "2.5+cpu"), PLATFORM)
    as_by_pip(install("script", "other", "1+laptop"), PLATFORM)
    publish(Path("index"), "other", "1")
    for package in [("tensors", "2.5+cu12"), ("driver", "9")]:
        install("machine", *package)
    assert (
        call("import tensors, driver, other; print(tensors.VERSION, driver.VERSION, other.VERSION)") == "2.5+cu12 9 1"
    )


OURS, OTHER = ({"toy.py": f"CODE = {it!r}"} for it in ("ours", "other"))


@pytest.mark.parametrize(
    ("version", "requirements"), [("1", "environment"), ("1+2.gabc", ["toy>=1"]), ("1", ["toy==1"])]
)
def test_other_code_under_the_scripts_name_and_version_never_runs(call, version, requirements):
    """There is no script here that could send its files."""
    install("script", "toy", version, code=OURS)
    install("machine", "toy", "1", code=OTHER)
    publish(Path("index"), "toy", "1", code=OTHER)
    output = call("import toy; print(toy.CODE)", requirements)
    assert (
        output.startswith(f"NotInstalled toy is {version} in the script") and "other code than the script's" in output
    )


def test_the_index_replaces_other_files_of_the_same_version(call):
    both("toy", "1", code=OURS)
    install("machine", "toy", "1", code=OTHER)
    assert call("import toy; print(toy.CODE)") == "ours"


def test_an_unrelated_package_is_not_installed_as_a_dependency(call):
    both("sampler", "1", "toy", "arrays")
    both("arrays", "1")
    install("script", "toy", "1", code=OURS)
    publish(Path("index"), "toy", "1", code=OTHER)
    assert call("import sampler; print(sampler.VERSION)") == "1" and installed() == ["arrays-1", "sampler-1"]


@pytest.mark.parametrize("platform", ["any", PLATFORM])
def test_a_corrected_file_is_sent(call, platform):
    for place in ("script", "machine"):
        as_by_pip(install(place, "toy", "1", code=OTHER), platform)
    Path("script/toy.py").write_text(OURS["toy.py"])
    assert call("import toy; print(toy.CODE)") == "ours"


@pytest.mark.parametrize("setting", ["override-dependencies = ['toy==2']", "exclude-dependencies = ['toy']"])
def test_a_setting_of_the_machine_does_not_replace_the_scripts_version(call, setting):
    as_by_pip(both("toy", "1"), PLATFORM)
    publish(Path("index"), "toy", "2")
    install("machine", "toy", "2")
    Path("uv.toml").write_text(setting)
    output = call("import toy; print(toy.VERSION)", UV_NO_CONFIG="0", UV_CONFIG_FILE="uv.toml")
    assert output.startswith("NotInstalled toy is 1 in the script, but 2 on ")


def test_the_scripts_packages_may_disagree(call):
    both("modern", "1", "arrays>=2")
    both("arrays", "1.26")
    assert call("import modern, arrays; print(arrays.VERSION)") == "1.26"


def test_the_requirements_name_other_versions_and_the_rest_is_the_scripts(call):
    both("arrays", "1.26")
    both("sampler", "1", "arrays")
    publish(Path("index"), "arrays", "2.4")
    assert call("import sampler, arrays; print(sampler.VERSION, arrays.VERSION)", ["arrays>2"]) == "1 2.4"


def test_a_dependency_of_a_requirement_never_silently_gets_another_version(call):
    both("sampler", "1", "arrays")
    install("script", "arrays", "1.26")
    publish(Path("index"), "arrays", "2.4")
    assert call("import arrays", ["sampler"]).startswith("NotInstalled arrays is 1.26 in the script, but 2.4 on ")


@pytest.mark.slow
@pytest.mark.parametrize("pin", ["1.26", "1.20"])
def test_a_constraint_on_a_package_that_is_not_required_does_not_accept_the_machines_version(call, pin):
    both("sampler", "1")
    both("arrays", "1.26")
    install("machine", "arrays", "2.4")
    Path("pins.txt").write_text(f"arrays=={pin}")
    assert call("import arrays; print(arrays.VERSION)", ["sampler", "-c pins.txt"]) == "1.26"


def test_a_constraint_names_the_version_of_a_dependency(call):
    both("sampler", "1", "arrays")
    both("arrays", "1.26")
    install("machine", "arrays", "2.4")
    publish(Path("index"), "arrays", "2.4")
    Path("pins.txt").write_text("arrays==2.4")
    assert call("import arrays; print(arrays.VERSION)", ["sampler", "-c pins.txt"]) == "2.4"


@pytest.mark.slow
def test_the_output_of_pip_freeze_may_name_packages_that_only_the_script_has(call):
    both("arrays", "1.26")
    publish(Path("index"), "sampler", "1", "arrays", "built")
    install("machine", "arrays", "2.4")
    install("script", "private", "1")
    (install("script", "built", "1") / "direct_url.json").write_text('{"url": "file:///gone", "dir_info": {}}')
    frozen = ["arrays==1.26", "built @ file:///gone", "private==1"]
    code = "import arrays, built; print(arrays.VERSION, built.VERSION); import private"
    online = {"UV_OFFLINE": "0", "UV_DEFAULT_INDEX": Path("index").absolute().as_uri()}  # A directory needs --refresh.
    assert call(code, frozen, **online).startswith("1.26 1\nNotInstalled private is 1 in the script")
    assert call(f"import sampler; {code}", [*frozen, "sampler"], **online).startswith("1.26 1\n")


def test_a_pin_of_the_scripts_version_is_not_given_up_for_another_requirement(call):
    both("arrays", "1.26")
    publish(Path("index"), "arrays", "2.4")
    publish(Path("index"), "modern", "1", "arrays>=2")
    with pytest.raises(subprocess.CalledProcessError):
        call("pass", ["arrays==1.26", "modern"])


@pytest.mark.slow
def test_a_package_from_a_path_is_copied_and_never_taken_from_the_index(call):
    both("sampler", "1", "own")
    (install("script", "own", "1") / "direct_url.json").write_text(json.dumps({"url": "file:///a", "dir_info": {}}))
    publish(Path("index"), "own", "1", code={"own/__init__.py": "VERSION = 'foreign'"})
    assert call("import sampler, own; print(own.VERSION)") == "1"
    install("machine", "own", "1", code={"own.py": "VERSION = 'stale'"})
    assert call("import own; print(own.VERSION)") == "1"


@pytest.mark.slow
def test_a_namespace_and_a_plugin_of_an_imported_package_are_found(call):
    both("first", "1", code={"space/first/__init__.py": ""})
    both("second", "1", code={"space/second.py": ""})
    both("extra", "1", code={"flow/extra.py": ""})
    install("machine", "flow", "1")
    assert call("import space.first, space.second, flow, flow.extra; print(flow.VERSION)") == "1"


def test_another_edition_of_a_package_is_not_mixed_in(call):
    shared = {"vision/__init__.py": "", "vision/core.py": ""}
    both("vision", "2", code=shared)
    install("machine", "vision_headless", "1", code=shared | {"vision/old.py": ""})
    assert call("import vision.old").startswith("ModuleNotFoundError")


def test_a_failed_installation_is_repeated_only_after_a_while(call):
    install("script", "arrays", "2")
    publish(Path("later"), "arrays", "2")
    code = """import contextlib, shutil, tasksprint.worker.packages.on_demand as on_demand
on_demand.RETRY_S = {}
with contextlib.suppress(Exception): import arrays
shutil.copytree('later', '{}', dirs_exist_ok=True)
import arrays; print(arrays.VERSION)"""
    Path("first").mkdir()
    assert call(code.format(3600, "first"), UV_FIND_LINKS="first").startswith("NotInstalled")
    assert call(code.format(0, "index")) == "2"


def test_a_version_that_was_imported_at_the_start_is_replaced(call):
    both("arrays", "2")
    install("machine", "arrays", "1")
    Path("machine/sitecustomize.py").write_text("import arrays")
    assert call("import arrays; print(arrays.VERSION)") == "2"


def test_a_child_process_gets_a_package_that_the_call_has_not_imported(call):
    code = {"gauge.py": "def main(): import arrays; print(arrays.VERSION)"}
    info = both("gauge", "2", code=code | {"INFO/entry_points.txt": "[console_scripts]\ng=gauge:main"})
    (info / "RECORD").write_text("../../../bin/g,,\ngauge.py,,\n")
    both("arrays", "2")
    install("machine", "arrays", "1")
    assert call("subprocess.run('g'); subprocess.run([sys.executable, '-c', 'import gauge; gauge.main()'])") == "2\n2"


def test_versions_and_entry_points_are_known_before_the_installation(call):
    both("reader", "2", code={"reader.py": "A = 5", "INFO/entry_points.txt": "[formats]\nr = reader:A"})
    install("machine", "reader", "1")
    start = "from importlib.metadata import *\n"
    assert call(f"{start}print(*entry_points(group='formats').names)") == "r"
    assert call(f"{start}print('reader' in [it.metadata['Name'] for it in distributions()])") == "True"
    assert not installed()
    assert call(f"{start}print(version('Reader'))") == "2"
    assert not installed() or sys.version_info >= (3, 15), "from Python 3.15, `version` reads all the metadata"
    assert call(f"{start}print(entry_points(group='formats')['r'].load())") == "5"


def test_an_index_that_cannot_be_reached_counts_as_lacking_the_package(call):
    install("script", "arrays", "2")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert call("import arrays", UV_OFFLINE="0", UV_DEFAULT_INDEX=url).startswith("NotInstalled arrays is 2 ")


def test_the_machines_index_suffices_if_that_of_the_requirements_cannot_be_reached(call):
    both("arrays", "2")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        wheel = publish(Path("wheels"), "own", "1").absolute()
        lines = [f"--extra-index-url http://127.0.0.1:{closed.getsockname()[1]}", str(wheel)]
        variables = {"UV_OFFLINE": "0", "UV_DEFAULT_INDEX": Path("wheels").absolute().as_uri()}
        assert call("import arrays; print(arrays.VERSION)", lines, **variables) == "2"

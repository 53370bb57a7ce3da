"""Rule 1: which paths a version has, and that a new version costs only what differs."""

import os
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from tests.trees.two_sides import write

from tasksprint.executor.caching.files_digest import FilesDigest
from tasksprint.limits import MIB
from tasksprint.storage.result_store import digest_file
from tasksprint.submitter.large_uploads import cut
from tasksprint.trees import entries, survey, versions
from tasksprint.trees.entries import DIRECTORY, FILE, LINK
from tasksprint.trees.scope import Scope

STAYING = [".git/config", ".env", "venv/pyvenv.cfg", "a/env/conda-meta/x", "a/cache/CACHEDIR.TAG", "a/__pycache__/m"]


def sent(script):
    return sorted(path for path, each in script.tree().items() if each.kind != DIRECTORY and not each.unsent)


def test_hidden_entries_at_the_top_environments_and_caches_stay_behind(new_script):
    write(".", dict.fromkeys(["data.csv", "a/.hidden", *STAYING], "x"))
    assert sent(new_script()) == ["a/.hidden", "data.csv"]
    assert sent(new_script([".", ".env", "venv"])) == [".env", "a/.hidden", "data.csv", "venv/pyvenv.cfg"]
    assert sent(new_script(["a"])) == ["a/.hidden"]
    assert sent(new_script([])) == []


@pytest.mark.parametrize("files", [None, [], ["a"], [".", ".env", "venv"], ["../outside"]])
def test_one_path_is_known_to_be_sent_without_a_walk(new_script, monkeypatch, files):
    write(".", dict.fromkeys([*(names := ["data.csv", "a/.hidden", *STAYING]), "../outside/b"], "x"))
    expected = sent(script := new_script(files))
    monkeypatch.setattr(survey.Survey, "walk", None)
    asked = [it for it in sorted(names) if survey.is_sent(script.scope, lambda _: False, os.path.abspath(it))]
    assert asked == [it for it in expected if it in names]
    if files == ["../outside"]:
        assert survey.is_sent(script.scope, lambda _: False, os.path.abspath("outside/b"))


def test_credentials_stay_behind_at_every_depth_unless_they_are_named(new_script):
    secret = ["a/.env", "a/.env.local", "a/b/.git/config", "a/.ssh/id_ed25519", "a/.config/gcloud/key", "a/.aws/config"]
    others = ["a/.config/tool", "a/.env.example", "a/.gitignore", "a/data.zarr/.zarray"]
    write(".", dict.fromkeys([*secret, *others], "x"))
    assert sent(script := new_script()) == sent(new_script(["a"])) == others
    write(".", {"a/b/.netrc": "later"})
    assert sent(script) == others
    named = ["a/.aws/config", "a/.env", "a/b/.git/config"]
    assert sent(new_script([".", "a/.env", "a/b/.git", "a/.aws/config"])) == sorted([*named, *others])


def test_credentials_count_for_the_cache_since_a_call_in_place_reads_them(tmp_path_factory, new_script):
    def digest(text):
        write(".", {"a/.env": text})
        with closing(FilesDigest(Scope(os.getcwd(), (), [os.path.abspath("a")]), tmp_path_factory.mktemp("own"))) as it:
            return it.current()

    assert digest("A=1") != digest("A=2")


def test_an_environment_that_appears_later_stays_behind_too(new_script):
    write(".", {"env/bin/python": "x"})
    assert sent(script := new_script()) == ["env/bin/python"]
    write(".", {"env/pyvenv.cfg": "x"})
    assert sent(script) == []


def test_only_a_link_that_leads_out_is_replaced_by_its_target(new_script):
    write(".", {"a": "x", "../outside/b": "y", ".env": "z"})
    for name, target in {"in": "a", "out": "../outside", "hidden": ".env", "dangling": "nothing", "up": ".."}.items():
        os.symlink(target, name)
    tree = new_script().tree()
    assert {path: each.kind for path, each in tree.items()} == {
        "a": FILE, "in": LINK, "out": DIRECTORY, "out/b": FILE, "hidden": FILE, "dangling": LINK, "up": DIRECTORY,
    }  # fmt: skip
    assert tree["up"].unsent == entries.CYCLE


def test_a_change_behind_a_link_is_noticed(new_script):
    write("..", {"outside/a": "1", "b": "1"})
    os.symlink("../outside", "folder")
    os.symlink("../b", "file")
    (script := new_script()).tree()
    write("..", {"outside/a": "22", "b": "333"})
    assert (script.tree()["folder/a"].size, script.tree()["file"].size) == (2, 3)


@pytest.mark.parametrize("reason", ["home", "above home", "bytes", "files"])
def test_the_default_sends_no_contents_of_a_home_or_a_large_directory(new_script, monkeypatch, reason):
    write(".", {"a": "12345", "b": "1", "user/c": "1"})
    monkeypatch.setenv("HOME", os.path.abspath({"home": ".", "above home": "user"}.get(reason, "/nowhere")))
    monkeypatch.setattr(survey, "DEFAULT_BYTES", 6 if reason == "bytes" else 7)
    monkeypatch.setattr(survey, "DEFAULT_FILES", 2 if reason == "files" else 3)
    unsent = entries.HOME if "home" in reason else entries.TOO_LARGE
    assert {path: it.unsent for path, it in new_script().tree().items()} == dict.fromkeys(["a", "b", "user"], unsent)
    assert sent(new_script(["a", "user"])) == ["a", "user/c"]


def test_files_beyond_the_limit_are_left_out_later(new_script, monkeypatch):
    monkeypatch.setattr(survey, "DEFAULT_BYTES", 10)
    write(".", {"a": "123456"})
    (script := new_script()).tree()
    write(".", {"b": "654321"})
    assert (sent(script), script.tree()["b"].unsent) == (["a"], entries.FURTHER)


def test_a_list_that_is_too_large_is_refused_before_anything_is_packed(new_script):
    Path("huge").touch()
    os.truncate("huge", survey.LISTED_BYTES + 1)
    with pytest.raises(ValueError, match="more than 8 GiB"):
        new_script(["huge"]).tree()
    assert os.listdir("../uploads") == []


def test_an_unchanged_directory_keeps_its_version_and_a_log_sends_only_its_new_lines(new_script):
    Path("log").write_bytes(Random(0).randbytes(MIB))
    script = new_script()
    assert script.versions.current() is script.versions.current()
    for number in range(200):
        with open("log", "a") as file:
            file.write(f"{number:100}")
        assert len(script.versions.current()) <= versions.LAYERS_MAX + 1
    assert sum(script.sent[1:]) < 200_000
    assert (script.tree()["log"].size, len(script.tree()["log"].blobs) < 12) == (MIB + 20_000, True)


def test_replaced_contents_do_not_stay_in_the_layers(new_script):
    script, draw = new_script(), Random(0).randbytes
    for _ in range(20):
        Path("model").write_bytes(draw(2 * MIB))
        assert sum(each.pack.size for each in script.versions.current()) < 3 * MIB


@pytest.mark.parametrize(("count", "size"), [(300, 40_000), (12, MIB)])
def test_a_second_run_uploads_few_parts_if_a_file_changes_or_appears(new_script, count, size):
    def parts():
        script, marks = new_script(), []
        script.send = lambda path, found: marks.extend(found) or path
        (layer,) = script.versions.current()
        return {each.digest: each.size for each in cut(digest_file(layer.upload), marks)}

    draw = Random(0).randbytes
    for number in range(count):
        Path(str(number)).write_bytes(draw(size))
    before = parts()
    for name in ("1", "00"):
        Path(name).write_bytes(draw(size + 7))
        after = parts()
        assert size < sum(after[digest] for digest in after.keys() - before.keys()) < sum(after.values()) / 2
        before = after

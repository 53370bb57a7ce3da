"""A script's directory and a worker's copy of it in one process, with no cluster between them."""

import io
import itertools
import os
import stat
import traceback
import zlib
from functools import wraps
from pathlib import Path

from tasksprint.trees import sharing
from tasksprint.trees.call_directory import CallDirectory
from tasksprint.trees.delivery import Delivery
from tasksprint.trees.packs import Pack
from tasksprint.trees.scope import Scope
from tasksprint.trees.versions import Versions


class Script:
    """The script's side. `sent` has the size of each upload."""

    def __init__(self, folder, files=None, outputs=None):
        self.folder, self.here = Path(folder), Path(folder, "script")
        for each in self.here, self.folder / "uploads":
            each.mkdir(exist_ok=True)
        lists = [None if it is None else [os.path.normpath(self.here / name) for name in it] for it in (files, outputs)]
        self.scope = Scope(str(self.here), [str(self.here)], *lists)
        self.room, self.sent, self._numbers = {}, [], itertools.count(1)
        self.versions, self.delivery = Versions(self.scope, lambda path: False, self, self.room), Delivery(self.scope)

    def new_file(self):
        return self.folder / "uploads" / f"{id(self)}-{next(self._numbers)}"

    def send(self, path, marks):
        self.sent.append(path.stat().st_size)
        return path

    def layers(self):
        return {each.id: lambda source=each.pack.source: source for each in self.versions.current()}

    def tree(self):
        """Return the entries of the latest version, by their paths from the script's directory."""
        found = {path: it for layer in self.versions.current() for path, it in layer.pack.entries.items()}
        return {self.scope.shown(path): it for path, it in found.items() if it and path.startswith(f"{self.here}/")}

    def apply(self, change, call="the call"):
        if change:
            staged = self.delivery.stage(Pack(change))
            with self.versions.arriving(0, staged.links):
                self.delivery.commit(staged, call)

    def close(self):
        self.versions.close()
        self.delivery.close()


class Worker:
    """A copy on a machine that does not share the directory. It changes the process for good: see `in_child`."""

    def __init__(self, script, *, may_mount=False):
        self._script = script
        _, (kernel, device, inode), *rest = sharing.marks_of([str(script.here)])[0]
        scope = script.scope._replace(marks=[(str(script.here), (kernel, device, inode + 1), *rest)])
        self.copy = CallDirectory(scope, str(script.folder / "machine"), script.layers(), may_mount=may_mount)
        self.copy.observe()

    def run(self, call, layers=None):
        """Return what a call returns, and the pack of its change."""
        copy, stream = self.copy, io.BytesIO()
        copy.show(layers or self._script.layers())
        os.chdir(copy.local(copy.scope.here))
        copy.begin()
        copy.sentry.resume()
        copy.sentry.misses.arguments = [call]
        self.change = b""
        try:
            value = copy.sentry.misses.result = call()
        finally:
            copy.sentry.pause()
            copy.write_change(lambda size: stream, 1)
            copy.undo()
            self.change = stream.getvalue()
        return value, stream.getvalue()

    def call(self, call):
        """Run a call and apply its change, whose error takes the place of the call's own."""
        try:
            return self.run(call)[0]
        finally:
            self._script.apply(self.change)


def in_child(test):
    """Run a test in a forked process, because the observer and a namespace cannot be removed."""

    @wraps(test)
    def run(*arguments, **named):
        reader, writer = os.pipe()
        if not (child := os.fork()):
            try:
                test(*arguments, **named)
                os.write(writer, b"passed")
            except BaseException:
                os.write(writer, traceback.format_exc().encode(errors="replace")[-20_000:])
            finally:
                os._exit(0)
        os.close(writer)
        with open(reader) as answer:
            text = answer.read()
        os.waitpid(child, 0)
        assert text == "passed", text

    return run


def listing(folder="."):
    """Return the kind, mode and contents of everything in a directory, and the times that someone has set."""
    found = {}
    for parent, folders, files in os.walk(folder):
        for path in (os.path.join(parent, each) for each in (*folders, *files)):
            about, name = os.lstat(path), os.path.relpath(path, folder)
            if stat.S_ISLNK(about.st_mode):
                found[name] = os.readlink(path)
            elif stat.S_ISDIR(about.st_mode):
                found[name] = stat.filemode(about.st_mode)
            else:
                time = about.st_mtime if about.st_mtime < 1e6 else None
                found[name] = stat.filemode(about.st_mode), zlib.crc32(Path(path).read_bytes()), about.st_size, time
    return found


def write(folder, files):
    for name, text in files.items():
        Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
        Path(folder, name).write_text(text)

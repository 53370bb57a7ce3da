"""The files of commands on machines that need a copy of the user's directory (see `tasksprint.trees`).

A command gets the directory as an Executor's call does. It also gets what it names and that lacks: because the
directory is too large or the file is hidden, or because an argument leads elsewhere. Each such path is a layer of its
own, so that only the machines that need it fetch it. An argument that leads elsewhere goes through the link `absolute`.
"""

import asyncio
import glob
import os
import weakref
from binascii import b2a_base64
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from io import BytesIO
from pathlib import Path

from tasksprint.api.jobs.command_files import ELSEWHERE, candidate_paths, from_workdir, is_inside, local_path
from tasksprint.apps.commands.directory import Place
from tasksprint.apps.commands.quoting import patterns
from tasksprint.basics import attribute_cache
from tasksprint.submitter.caller_job import CallerJob
from tasksprint.submitter.large_uploads import LargeUploads
from tasksprint.trees import sharing
from tasksprint.trees.conflicts import Conflict
from tasksprint.trees.delivery import Delivery, Refused
from tasksprint.trees.entries import LINK, Entry
from tasksprint.trees.packs import Pack, PackWriter, Source
from tasksprint.trees.scope import Scope, is_below, umask
from tasksprint.trees.versions import Layer, Versions

NAMED_KEPT = 64  # So many of the layers that several commands have named stay on the cluster.


class Upload:
    """The file of a layer. It is sent when a task first needs it, and released when nothing refers to it."""

    def __init__(self, path: Path, marks: Sequence[int]) -> None:
        self.path, self.marks = path, marks
        self.task: asyncio.Future[int] | None = None


class UserFiles:
    """Only `layers_for` and `apply` may run in another thread."""

    def __init__(self, job: CallerJob, uploads: LargeUploads, is_own: Callable[[str], bool]) -> None:
        self._job, self._uploads, self._is_own, here = job, uploads, is_own, os.getcwd()
        self.scope = Scope(here, (here,), umask=umask(), marks=sharing.marks_of([here]))
        self.room: dict[str, int] = {}
        self._versions = Versions(self.scope, is_own, self, self.room)
        self._delivery = Delivery(self.scope, "name it in the command")
        self._marks: dict[str, list[sharing.Mark]] = {}
        self._in_use: weakref.WeakValueDictionary[object, Upload] = weakref.WeakValueDictionary()
        self._named: dict[object, tuple[str, Pack]] = {}
        self._kept: OrderedDict[object, Layer] = OrderedDict()

    def close(self) -> None:
        self._versions.close()
        self._delivery.close()

    def new_file(self) -> Path:
        return self._job.results.new_file()

    def send(self, path: Path, marks: Sequence[int]) -> Upload:
        return Upload(path, marks)

    def place(self, arguments: Iterable[str]) -> Place:
        """Return what a task says about the directory, given its arguments as seen from there."""
        paths = (os.path.abspath(each) for each in arguments if leads_elsewhere(each))
        beside = sorted({os.path.dirname(each) for each in paths if not is_below(each, self.scope.here)})
        for folder in beside:
            self._marks[folder] = self._marks.get(folder) or sharing.marks_of([folder])
        return Place(self.scope, [each for folder in beside for each in self._marks[folder]], beside)

    def layers_for(self, lines: Iterable[tuple[str, str]], *, with_arrived: bool) -> list[Layer]:
        """Return the version for some commands, each with its directory. Raises OSError."""
        layers = list(self._versions.current(with_arrived=with_arrived))
        names = {name for line, workdir in lines for name in _names_in(line, workdir)}
        paths = sorted({_existing(os.path.abspath(local_path(each))) for each in names})
        known = self.scope.here, "/"
        layers += [self._layer_of(*it) for it in paths if not self._versions.has(it[0]) and it[0] not in known]
        if any(local_path(each).is_absolute() for each in names):
            layers.append(self._link_to_root())
        return layers

    def _layer_of(self, path: str, is_named: bool) -> Layer:
        """Return a layer with a file or a whole directory, or else only with the way to a directory."""
        attribute_cache.refresh(path)
        about = os.stat(path)
        key = path, is_named, os.path.isfile(path) and (about.st_size, about.st_mtime_ns)
        if key in self._kept:
            self._kept.move_to_end(key)
            return self._kept[key]
        upload, is_repeated = self._in_use.get(key), key in self._named
        if upload is not None:
            layer = Layer(*self._named[key], upload)
        else:
            scope = Scope(self.scope.here, (), (path,), ()) if is_named else Scope(self.scope.here, (path,), (), ())
            (layer,) = Versions(scope, self._is_own, self, {}, is_single=True).current()
            self._named[key] = layer.id, layer.pack
            if layer.upload is not None:
                self._in_use[key] = layer.upload
        if is_repeated:
            self._kept[key] = layer
            if len(self._kept) > NAMED_KEPT:
                self._kept.popitem(last=False)
        return layer

    def _link_to_root(self) -> Layer:
        writer = PackWriter(stream := BytesIO())
        writer.add_entry(os.path.join(self.scope.here, ELSEWHERE), Entry(LINK, target=b"/"))
        writer.finish()
        return Layer(ELSEWHERE, Pack(stream.getvalue()), None)

    async def sources(self, layers: Sequence[Layer]) -> tuple[dict[str, str | int], list[int]]:
        """Upload layers. Return how a task names each, and the tasks of its inputs. Raises ClusterError or OSError."""
        sources: dict[str, str | int] = {}
        tasks: list[asyncio.Future[int]] = []
        for name, pack, upload in layers:
            if upload is None:
                sources[name] = b2a_base64(pack.read_all(), newline=False).decode()
                continue
            if upload.task is None:
                upload.task = asyncio.ensure_future(self._uploads.put(upload.path, upload.marks))
                weakref.finalize(upload, self._release, upload.path, upload.task).atexit = False
            sources[name] = len(tasks)
            tasks.append(upload.task)
        return sources, [await each for each in tasks]

    def _release(self, path: Path, task: asyncio.Future[int]) -> None:
        path.unlink(missing_ok=True)
        if task.done() and not (task.cancelled() or task.exception() or task.get_loop().is_closed()):
            task.get_loop().call_soon_threadsafe(self._job.release, [task.result()])

    def apply(self, source: Source, command: str, place: Place) -> str:
        """Apply a command's change, and return why it is refused, or "". Raises OSError if it cannot be written."""
        try:
            staged = self._delivery.stage(Pack(source), [*self.scope.writable, *place.beside])
            with self._versions.arriving(0, staged.links):
                self._delivery.commit(staged, command)
        except Conflict as error:
            return str(error)
        except (Refused, ValueError) as error:
            return f"{command} failed, and none of its files are applied: {error}"
        return ""


def leads_elsewhere(path: str) -> bool:
    """Return whether an argument is an existing path that is absolute, or leaves the working directory."""
    return not is_inside(path) and os.path.exists(path) and os.path.abspath(path) != "/"


def through_link(argument: str, workdir: str, *, keeps_inside: bool) -> str:
    """Return the argument for use in a copy. `keeps_inside` says whether the copy has the directory's own path."""
    path = from_workdir(argument, workdir)
    if not leads_elsewhere(path) or (keeps_inside and is_below(os.path.abspath(path), os.getcwd())):
        return argument
    return os.path.relpath(ELSEWHERE + os.path.abspath(path), workdir or ".")


def _names_in(line: str, workdir: str) -> set[str]:
    """Return the relative paths that a command may mean."""
    names = {*candidate_paths(line, workdir), *filter(None, [workdir and f"{workdir}/\0"])}
    for pattern in patterns(line):
        if is_inside(pattern := from_workdir(pattern, glob.escape(workdir))):
            names.update(map(os.path.normpath, glob.iglob(pattern)))
    return names


def _existing(path: str) -> tuple[str, bool]:
    """Return the path if it exists, or else the nearest directory above it, and which of the two that is."""
    found = path
    while not (os.path.exists(found) if found is path else os.path.isdir(found)):
        found = os.path.dirname(found)
    return found, found is path

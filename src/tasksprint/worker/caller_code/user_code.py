"""The caller's user modules and files in a worker process.

A module that the caller has imported is *pinned*: the node executes the caller's code for it, even if the file on disk
has changed since. Everything else about the module is ordinary. It has a real `__file__` and `__path__`, either the
caller's or those of an unpacked *archive*, so package data, plugins and compiled extensions work.

The names of the classes in this module are part of stored pickles.
"""

import io
import math
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from importlib import import_module, invalidate_caches
from importlib.machinery import ModuleSpec, SourceFileLoader
from inspect import CO_OPTIMIZED
from pathlib import Path
from time import monotonic
from types import CodeType, ModuleType
from typing import IO, Any, NamedTuple

from tasksprint.limits import FILE_FRESH_MS, MIB, REHASHED_BYTES_PER_MS
from tasksprint.observer.muting import unobserved
from tasksprint.pickling import bytecode, call_inputs, stored_code
from tasksprint.pickling.module_locations import location_of
from tasksprint.sdk.machine_faults import Unfit, is_disk_error
from tasksprint.worker.caller_code.moved_paths import MovedPaths

UNPACKED = ".tasksprint-code"  # In the job's working directory, it holds the unpacked archives.
REMEDY = "name the package's directory in Executor(files=[...]), and in outputs=[...] if calls write there"

Around = Callable[[], AbstractContextManager[None]]


class Module(NamedTuple):
    """A user module as the caller imported it."""

    file: str  # The path on the caller's machine. Empty for a namespace package.
    folders: tuple[str, ...] | None  # The `__path__` of a package.
    code: bytes  # See `stored_code`.
    # Identifies the version of the module's code. It is empty until the module changes during the life of the Executor.
    version: str
    constants: dict[str, bytes]  # Legacy: the marshalled values of changed constants, in calls of release 0.3.
    hook: str = ""  # The `hook_of` its loader.


class Archive(NamedTuple):
    """A ZIP file with a top-level package or module, or in a call of release 0.6 with its `files=`."""

    digest: str
    origins: dict[str, str]  # Path on the caller's machine → path in the archive. Empty for `files=`.
    # The chunks of the ZIP file, each as bytes or as the number of the input that holds it.
    parts: tuple[bytes | int, ...]
    # If files of the package are missing from the ZIP file: why, and the names and sizes of the largest.
    why_partial: str = ""
    omitted: tuple[tuple[str, int], ...] = ()


class _Loader(SourceFileLoader):
    def __init__(self, name: str, file: str, pinned: Module, around: Around) -> None:
        super().__init__(name, file)
        self._pinned, self._around = pinned, around

    def __getstate__(self) -> dict[str, Any]:
        """Leave out the worker's objects. A module may hold its loader, as one with jinja's `PackageLoader` does."""
        return vars(self) | {"_around": nullcontext}

    def get_code(self, fullname: str) -> CodeType:
        return stored_code.loads(self._pinned.code, self.path)

    def exec_module(self, module: ModuleType) -> None:
        with self._around():
            super().exec_module(module)
        _assign(module, self._pinned)


def hook_of(loader: object) -> str:
    """Return the name of a loader's class if that changes the code of source files, as typeguard's does, or else ""."""
    kind = type(loader)
    if issubclass(kind, _Loader) or not issubclass(kind, SourceFileLoader):
        return ""
    methods = "get_code", "get_data", "source_to_code"
    return "" if all(getattr(kind, it) is getattr(SourceFileLoader, it) for it in methods) else kind.__qualname__


class _HookedLoader(_Loader):
    """Leaves a module to this process's instance of the import hook that has loaded it in the script."""

    def exec_module(self, module: ModuleType) -> None:
        name, hook = self.name, self._pinned.hook
        path = vars(sys.modules[name.rpartition(".")[0]])["__path__"] if "." in name else None
        finders = (each for each in sys.meta_path if not type(each).__module__.startswith("tasksprint."))
        loader: Any = next((spec.loader for each in finders if (spec := each.find_spec(name, path, None))), None)
        if hook_of(loader) != hook:
            raise ImportError(
                f"the script has imported {name} through the import hook {hook}, which the workers lack: install it at "
                "the top of a script with a __main__ guard, or in the package's __init__.py"
            )
        if compile(self.get_data(loader.path), self.path, "exec", dont_inherit=True) != self.get_code(name):
            raise ImportError(f"{self.path} was edited after the script imported it through {hook}: restart the script")
        with self._around():
            loader.exec_module(module)


def _assign(module: ModuleType, pinned: Module) -> None:
    if pinned.constants:
        import_module("tasksprint.legacy.worker.modules").assign(module, pinned.constants)


class UserCode:
    """An import hook that loads user modules from the code that the caller sent, rather than from the files on disk."""

    def __init__(self, folder: str) -> None:
        """Unpack archives below `folder`, which the job's other nodes on this machine share."""
        self.folder = os.path.join(folder, UNPACKED)
        self.modules: Mapping[str, Module] = {}
        # Module name → version, for every module whose code the caller has ever sent to this process.
        self._versions: dict[str, str] = {}
        self.paths = MovedPaths(self.folder, {})
        self.locate: Callable[[str], str] = str  # Returns where this process finds a path of the script's directory.
        # Returns the context for an import that the script has made already.
        self.around_import: Callable[..., AbstractContextManager[None]] = lambda **_: nullcontext()
        self.is_mirrored = False  # Whether the modules get the script's values after their import.
        # Archive digest → whether the caller's original files are visible on this machine.
        self._is_shared: dict[str, bool] = {}
        self._tree, self._unpacked = "", list[Archive]()  # The directory of the unpacked files, and their archives.
        self.check_s = math.inf  # The monotonic time from which `repair` is due.

    def is_outdated(self, modules: Mapping[str, Module]) -> bool:
        """Return whether this process has imported another version of one of the modules."""
        return any(name in sys.modules and self._versions.get(name, "") != it.version for name, it in modules.items())

    def mentions(self, name: str) -> bool:
        """Return whether a function in one of the modules has this name in it."""
        codes = (it for module, each in self.modules.items() if each.code for it in _functions_in(self.code_of(module)))
        return any(name in each.co_names for each in codes)

    def code_of(self, name: str) -> CodeType:
        return stored_code.loads(self.modules[name].code, self.paths.local(self.modules[name].file))

    def pin(self, modules: Mapping[str, Module]) -> None:
        for name, module in modules.items():
            self._versions[name] = module.version
            if name in sys.modules and (name not in self.modules or self.modules[name].constants != module.constants):
                _assign(sys.modules[name], module)
        self.modules = modules
        if modules and self not in sys.meta_path:
            sys.meta_path.insert(0, self)

    @unobserved()
    def unpack(self, archives: Sequence[Archive], read: Callable[[int], bytes]) -> tuple[str, list[str]]:
        """Make the files of the archives available on this machine.

        If the caller's original files are visible and unchanged, as on a shared file system, they are used in place.
        Paths relative to a module's `__file__` then lead to the same files as in the caller. All other archives are
        unpacked.

        Return the directory of the unpacked files, and a list of the directories whose files are used in place.
        """
        if not archives:
            return "", []
        from hashlib import sha256
        from shutil import copytree

        for archive in archives:
            if archive.digest not in self._is_shared:
                self._is_shared[archive.digest] = self._extract(archive, read)
        own = [archive for archive in archives if not self._is_shared[archive.digest]]
        parts = [os.path.join(self.folder, archive.digest) for archive in own]
        tree = os.path.join(self.folder, "all-" + sha256(" ".join(parts).encode()).hexdigest()[:32])

        def link_all(target: str) -> None:
            for part in parts:
                copytree(part, target, copy_function=_link, dirs_exist_ok=True)

        _create(tree, link_all)
        if tree != self._tree:
            self._tree, self._unpacked = tree, own
            self.repair(read)
        moved = {path: os.path.join(tree, inside) for each in own for path, inside in each.origins.items()}
        shared = [path for archive in archives if self._is_shared[archive.digest] for path in archive.origins]
        self.paths = MovedPaths(self.folder, moved | {it: self.locate(it) for it in shared if self.locate(it) != it})
        invalidate_caches()
        return tree, list(dict.fromkeys(os.path.dirname(self.locate(each)) for each in shared))

    def unpacked_folders(self) -> dict[str, int]:
        """Return the directories of the unpacked packages, without `files=`, each with the time of the unpacking."""
        has_files = not all(each.origins for each in self._unpacked)
        own = [it for it in self.paths.by_origin.values() if it.startswith(self._tree)] if self._tree else []
        folders = own if has_files or not self._unpacked else [self._tree]
        return dict.fromkeys(folders, max(map(self._unpacked_ns, self._unpacked), default=0))

    def _unpacked_ns(self, archive: Archive) -> int:
        return os.stat(os.path.join(self.folder, archive.digest)).st_ctime_ns

    @unobserved()
    def repair(self, read: Callable[[int], bytes]) -> bool:
        """Restore the unpacked files that are damaged, and return whether there were any.

        A file of `files=` that is missing or has a newer modification time is left alone, since a call may have changed
        it on purpose.
        """
        from zipfile import ZipFile
        from zlib import crc32

        size, is_damaged = 0, False
        for archive in self._unpacked:
            unpacked_ns = self._unpacked_ns(archive)
            with ZipFile(_source(archive, read)) as files:
                for member in (each for each in files.infolist() if not each.is_dir()):
                    path, size, found = os.path.join(self._tree, member.filename), size + member.file_size, 0
                    try:
                        with open(path, "rb") as file:
                            if not archive.origins and os.fstat(file.fileno()).st_mtime_ns > unpacked_ns:
                                continue
                            while chunk := file.read(MIB):
                                found = crc32(chunk, found)
                    except OSError as error:
                        found = -1 if archive.origins or is_disk_error(error) else member.CRC
                    if found != member.CRC:
                        is_damaged = True
                        with files.open(member) as content:
                            _replace(path, content, member.external_attr >> 16, unpacked_ns)
        interval_ms = max(FILE_FRESH_MS, size // REHASHED_BYTES_PER_MS)
        self.check_s = monotonic() + interval_ms / 1000 if self._unpacked else math.inf
        return is_damaged

    def _extract(self, archive: Archive, read: Callable[[int], bytes]) -> bool:
        """Unpack an archive into its own directory, unless the original files are visible. Return whether they are.

        Raise Unfit if they are not, and the archive has only a part of them.
        """
        from zipfile import ZipFile

        target = os.path.join(self.folder, archive.digest)
        if os.path.isdir(target) and not archive.origins:
            return False
        with ZipFile(_source(archive, read)) as files:
            roots = [os.path.dirname(self.locate(path)) for path in archive.origins]
            has_omitted = all(_has_size(roots, *each) for each in archive.omitted)
            if roots and has_omitted and all(_is_visible(roots, name, files.read(name)) for name in files.namelist()):
                return True
            if archive.why_partial:
                raise Unfit(
                    f"{os.uname().nodename} lacks {archive.omitted[0][0]!r}, which is not sent because "
                    f"{archive.why_partial}: install the package there, move the data out of it, or {REMEDY}"
                )

            def extract_all(folder: str) -> None:
                for member in files.infolist():
                    os.chmod(files.extract(member, folder), member.external_attr >> 16)

            _create(target, extract_all)
        return False

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> ModuleSpec | None:
        module = self.modules.get(name)
        if module is None:
            return None
        file, kind = self.paths.local(module.file), _HookedLoader if module.hook else _Loader
        around = partial(self.around_import, is_mirrored=self.is_mirrored)
        spec = ModuleSpec(name, kind(name, file, module, around) if file else None, origin=file or None)
        spec.has_location = bool(file)
        if module.folders is not None:
            spec.submodule_search_locations = list(dict.fromkeys(map(self.paths.local, module.folders)))
        return spec


def _functions_in(code: CodeType) -> Iterable[CodeType]:
    return (each for each in bytecode.nested(code) if each.co_flags & CO_OPTIMIZED)


def install(modules: Mapping[str, Module], archives: Sequence[Archive]) -> UserCode | None:
    """Make the caller's modules importable, unless this process has them all, as the caller does."""
    origins = (path for each in archives for path in each.origins if not path.startswith(os.devnull))
    if all(name in sys.modules for name in modules) and all(map(_is_importable, origins)):
        return None
    code = UserCode(os.getcwd())
    tree, shared = code.unpack(archives, bytes)
    code.pin(modules)
    sys.path[:] = dict.fromkeys(filter(None, [tree, *sys.path, *shared]))
    return code


def _is_importable(path: str) -> bool:
    """Return whether the top-level module or package at this path is imported, or is what an import would find."""
    location = location_of(name := os.path.basename(path).partition(".")[0])
    return name in sys.modules or (location is not None and path in (location.file, *(location.folders or ())))


def joined(parts: Iterable[bytes | int], read: Callable[[int], bytes]) -> io.BytesIO:
    """Return a stream of the parts. A part that is a number is an input of the call, which `read` returns."""
    return io.BytesIO(b"".join(read(part) if isinstance(part, int) else part for part in parts))


def _source(archive: Archive, read: Callable[[int], bytes]) -> str | io.BytesIO:
    """Return what `ZipFile` can open. An upload of `files=` may be huge, so its file is read in place.

    That file has a few bytes of a pickle around the archive, which ZIP allows.
    """
    if not archive.origins and len(archive.parts) == 1 and isinstance(number := archive.parts[0], int):
        return os.fspath(call_inputs.piece(number))
    return joined(archive.parts, read)


def _replace(path: str, content: IO[bytes], mode: int, changed_ns: int) -> None:
    from shutil import copyfileobj

    from tasksprint.basics.atomic_files import replacing

    os.makedirs(os.path.dirname(path), exist_ok=True)
    with replacing(Path(path), durable=False) as new:
        with new.open("wb") as file:
            copyfileobj(content, file)
        new.chmod(mode)
        os.utime(new, ns=(changed_ns, changed_ns))


def _is_visible(roots: Iterable[str], name: str, content: bytes) -> bool:
    for path in (os.path.join(root, name) for root in roots):
        try:
            if name.endswith("/"):
                return os.path.isdir(path)
            with open(path, "rb") as file:
                return file.read(len(content) + 1) == content
        except OSError:
            continue
    return False


def _has_size(roots: Iterable[str], name: str, size: int) -> bool:
    return any(
        os.path.isfile(it) and os.path.getsize(it) == size for it in (os.path.join(root, name) for root in roots)
    )


def _link(source: str, target: str) -> None:
    from shutil import copy2

    # The target may exist already, since `files=` may name a file that is also part of a package.
    if not os.path.exists(target):
        try:
            os.link(source, target)
        except OSError:
            copy2(source, target)  # A newer modification time would show a write by a call.


def _create(folder: str, fill: Callable[[str], None]) -> None:
    """Create a directory with its contents, unless another process does. That one is waited for, to save the disk."""
    from fcntl import LOCK_EX, flock

    if os.path.isdir(folder):
        return
    os.makedirs(os.path.dirname(folder), exist_ok=True)
    lock = os.open(os.path.dirname(folder), os.O_RDONLY)
    try:
        with suppress(OSError):  # Not every file system has locks.
            flock(lock, LOCK_EX)
        if not os.path.isdir(folder):
            _create_atomically(folder, fill)
    finally:
        os.close(lock)


def _create_atomically(folder: str, fill: Callable[[str], None]) -> None:
    from shutil import rmtree
    from tempfile import mkdtemp

    unfinished = mkdtemp(prefix="unfinished-", dir=os.path.dirname(folder))
    try:
        fill(unfinished)
        os.rename(unfinished, folder)
    except OSError:
        rmtree(unfinished, ignore_errors=True)
        if not os.path.isdir(folder):
            raise

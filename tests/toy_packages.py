"""Toy packages, as installed files and as wheels in a local index."""

import base64
import functools
import hashlib
import http.server
import os
import threading
import zipfile
from contextlib import contextmanager
from pathlib import Path


def files_of(name, version, *requires, code=None):
    """`code` replaces the package's files. INFO in a path stands for its metadata directory."""
    info = f"{name}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
    code = code or {f"{name}/__init__.py": f"VERSION = {version!r}\n"}
    files = {
        **{path.replace("INFO", info): text for path, text in code.items()},
        f"{info}/METADATA": metadata + "".join(f"Requires-Dist: {each}\n" for each in requires),
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    return files | {f"{info}/RECORD": "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])}


def install(folder, *package, code=None):
    """Install a package into a directory, and return its metadata directory."""
    for name, text in files_of(*package, code=code).items():
        (path := Path(folder, name)).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return path.parent


def as_by_pip(info, platform="any"):
    """Give an installed package the checksums that an installer lists, and a platform if it is to be compiled."""
    (info / "WHEEL").write_text((info / "WHEEL").read_text().replace("-any", f"-{platform}"))
    (info / "INSTALLER").write_text("pip\n")
    rows = []
    for path in (line.partition(",")[0] for line in (info / "RECORD").read_text().splitlines()):
        data = (info.parent / path).read_bytes()
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        rows.append(f"{path},sha256={digest},{len(data)}\n")
    (info / "RECORD").write_text("".join(rows))
    return info


def publish(index, *package, code=None):
    index.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(path := index / f"{package[0]}-{package[1]}-py3-none-any.whl", "w") as wheel:
        for name, text in files_of(*package, code=code).items():
            wheel.writestr(name, text)
    return path


def only_index(index):
    """Return the variables with which pip and uv use this directory, and nothing else."""
    return {
        "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(index), "PIP_CONFIG_FILE": os.devnull,
        "UV_OFFLINE": "1", "UV_FIND_LINKS": str(index), "UV_NO_CONFIG": "1",
    }  # fmt: skip


class _Quiet(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def end_headers(self):
        self.send_header("Cache-Control", "max-age=600")
        super().end_headers()


@contextmanager
def served(folder, tls=None):
    """Serve a directory on loopback, and yield its URL. With a subdirectory for each package, it is an index."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(_Quiet, directory=folder)) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        (thread := threading.Thread(target=server.serve_forever, args=[0.01])).start()
        try:
            yield f"http{'s' * bool(tls)}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()

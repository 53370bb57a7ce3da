"""A package index and a proxy on loopback, which ask for passwords."""

import base64
import http.server
import json
import socket
import ssl
import subprocess
import threading
from contextlib import contextmanager
from urllib.parse import urlsplit

from tasksprint.programs.index_relay import _splice

PASSWORD = "dummy-password"
LOGIN = "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()


class _Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self, status, data=b"", **headers):
        self.send_response(status)
        for name, value in {"Content_Length": len(data), **headers}.items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        self.wfile.write(data if self.command == "GET" else b"")


class _Index(_Handler):
    """The pages are below `/simple/` and `/json/`. The links to the files are redirected."""

    def do_GET(self):
        _, top, name, *_ = urlsplit(self.path).path.split("/")
        links = {it.name: f"../../moved/{it.name}" for it in self.server.folder.glob(f"{name or '*'}-*.whl")}
        if self.headers["Authorization"] != LOGIN:
            self.answer(401)
        elif top == "moved":
            self.answer(302, Location=f"/files/{name}")
        elif top == "files":
            self.answer(200, (self.server.folder / name).read_bytes())
        elif top == "json":
            files = [{"filename": file, "url": link, "hashes": {}} for file, link in links.items()]
            page = json.dumps({"meta": {"api-version": "1.0"}, "name": name, "files": files})
            self.answer(200, page.encode(), Content_Type="application/vnd.pypi.simple.v1+json")
        else:
            page = "".join(f'<a href="{link}">{file}</a>' for file, link in links.items())
            self.answer(200 if links else 404, page.encode(), Content_Type="text/html")

    do_HEAD = do_GET  # noqa: N815


class _Proxy(_Handler):
    """It takes every request to one port of this machine, whichever host the request names."""

    def do_GET(self):
        if self.headers["Proxy-Authorization"] != LOGIN:
            return self.answer(407)
        with socket.create_connection(("127.0.0.1", self.server.target)) as upstream:
            if self.command == "CONNECT":
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            else:
                lines = [self.requestline, *map(": ".join, self.headers.items()), "", ""]
                upstream.sendall("\r\n".join(lines).encode())
            return _splice(self.connection, upstream)

    do_HEAD = do_CONNECT = do_GET  # noqa: N815


@contextmanager
def _serving(handler, tls=None, **attributes):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        vars(server).update(attributes)
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        (thread := threading.Thread(target=server.serve_forever, args=[0.01])).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def site_certificates(folder, name):
    """Write the authority `site.pem`, and return a server's context with a certificate that it has signed."""
    new = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={0} -keyout {0}.key -out {0}.pem"
    signed = f" -CA site.pem -CAkey site.key -addext subjectAltName={name} -addext basicConstraints=CA:FALSE"
    for command in (new.format("site"), new.format("mirror") + signed):
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    (tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(folder / "mirror.pem", folder / "mirror.key")
    return tls


def private_index(folder, tls=None):
    """Return a context that serves the wheels in a directory, and yields its port."""
    return _serving(_Index, tls, folder=folder)


def private_proxy(target):
    """Return a context that yields the port of a proxy for the port `target`."""
    return _serving(_Proxy, target=target)

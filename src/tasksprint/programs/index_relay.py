"""A server on loopback through which guests' installers use the machine's indexes and proxy without their passwords.

    installer --- http://127.0.0.1:PORT/KEY/PROJECT/FILE ---> relay --- with the credentials ---> index

The keys are random, so other accounts of the machine cannot use the relay. It fetches only a project's page and the
files that this lists, because an index's password often opens other repositories of the same server.
"""

import hashlib
import logging
import re
import secrets
import selectors
import shutil
import socket
import threading
from collections.abc import Mapping
from http import HTTPStatus
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any
from urllib.parse import unquote, urlsplit

from tasksprint.limits import MIB
from tasksprint.programs import index_pages
from tasksprint.programs.site_network import CONNECT_S, READ_S, SiteNetwork, login_of

HOST = "127.0.0.1"
PAGE_BYTES = 64 * MIB
_PATH = re.compile(r"/(\w+)/(\w[\w.-]*/)?([^/]*)")
_OF_FILE = ("Content-Length", "Cache-Control")  # The headers of a file that are passed on.
_logger = logging.getLogger(__name__)


class IndexRelay:
    """It starts when its first address is needed, and serves in threads until it is closed."""

    def __init__(self) -> None:
        self.network = SiteNetwork({})
        self.sources: dict[str, tuple[str, bool]] = {}  # By key, each URL and whether it is an index or a single page.
        self._secret = secrets.token_hex(16)
        self._server: _Server | None = None

    def address_of(self, url: str, *, is_index: bool) -> str:
        """Return the URL that stands for an index, or for a page of links. Raises OSError."""
        self.sources[key := self._key(f"{is_index} {url}")] = url, is_index
        return f"http://{HOST}:{self._port()}/{key}/"

    def proxy(self) -> str:
        """Return the URL that stands for the machine's proxies. Raises OSError."""
        return f"http://guest:{self._key('proxy')}@{HOST}:{self._port()}"

    def close(self) -> None:
        if self._server is not None:
            self._server.shutdown()
            self._server.server_close()
            self._server = None

    def _key(self, text: str) -> str:
        return hashlib.sha256(f"{self._secret} {text}".encode(errors="replace")).hexdigest()[:32]

    def _port(self) -> int:
        if self._server is None:
            self._server = _Server((HOST, 0), _Request)
            self._server.relay = self
            threading.Thread(target=self._server.serve_forever, name="index relay", daemon=True).start()
        return self._server.server_address[1]


class _Server(ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 128  # uv opens 50 connections at once.
    relay: IndexRelay


class _Request(BaseHTTPRequestHandler):
    server: _Server
    timeout = READ_S

    def do_GET(self) -> None:
        try:
            self._relay() if self.path.startswith("/") else self._forward()
        except (OSError, ValueError, LookupError, TypeError, HTTPException) as error:
            # The connection ends without an answer, so that the installer sees a fault of the network.
            reason = getattr(error, "strerror", None) or type(error).__name__  # Its text may have a URL.
            _logger.info("a guest's installer could not reach an index or proxy: %(reason)s", {"reason": reason})

    do_HEAD = do_CONNECT = do_GET  # noqa: N815

    def handle(self) -> None:
        try:
            super().handle()
        except OSError:
            return  # The installer has been ended.

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def _relay(self) -> None:
        network, found = self.server.relay.network, _PATH.fullmatch(self.path)
        source, is_index = self.server.relay.sources.get(found[1] if found else "", ("", False))
        if not found or not source or is_index != bool(found[2]):
            return self._begin(HTTPStatus.NOT_FOUND)
        parts, name = urlsplit(source), unquote(found[3])
        url = parts._replace(path=f"{parts.path.rstrip('/')}/{found[2]}").geturl() if is_index else source
        with network.open("GET", url, source, index_pages.ACCEPTED if is_index else "text/html") as (url, response):
            if response.status != HTTPStatus.OK:
                return self._begin(response.status)
            if len(data := response.read(PAGE_BYTES)) == PAGE_BYTES or response.length:
                raise HTTPException("the page is incomplete")
            page = index_pages.rewritten(url, response.headers.get_content_type(), data.decode(errors="replace"))
        if name:
            return self._send_file(page, name, source)
        data = page.text.encode()
        self._begin(HTTPStatus.OK, {"Content-Type": page.kind, "Content-Length": str(len(data))})
        self.wfile.write(data if self.command == "GET" else b"")
        return None

    def _send_file(self, page: index_pages.Page, name: str, source: str) -> None:
        if (listed := name.removesuffix(".metadata")) not in page.files:
            return self._begin(HTTPStatus.NOT_FOUND)
        link = urlsplit(page.files[listed])
        url = link._replace(path=link.path + name.removeprefix(listed)).geturl()
        with self.server.relay.network.open(self.command, url, source) as (_, response):
            if response.status != HTTPStatus.OK:
                return self._begin(response.status)
            self._begin(HTTPStatus.OK, {name: it for name in _OF_FILE if (it := response.getheader(name))})
            return shutil.copyfileobj(response, self.wfile, MIB)

    def _begin(self, status: int, headers: Mapping[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()

    def _forward(self) -> None:
        """Pass a request for a proxy on to the machine's, with that one's password."""
        relay, header = self.server.relay, "Proxy-Authorization"
        if self.headers[header] != login_of(urlsplit(relay.proxy()), header)[header]:
            return self._begin(HTTPStatus.PROXY_AUTHENTICATION_REQUIRED)
        proxy = urlsplit(relay.network.proxies["https" if self.command == "CONNECT" else "http"])
        if proxy.scheme != "http":
            return self._begin(HTTPStatus.NOT_IMPLEMENTED)
        kept = {name: it for name, it in self.headers.items() if not name.lower().startswith(("proxy-", "connection"))}
        headers = kept | login_of(proxy, header) | ({} if self.command == "CONNECT" else {"Connection": "close"})
        head = "".join(f"{line}\r\n" for line in (self.requestline, *map(": ".join, headers.items()), ""))
        with socket.create_connection((proxy.hostname, proxy.port or 80), CONNECT_S) as upstream:
            upstream.settimeout(READ_S)
            upstream.sendall(head.encode("latin-1"))
            return _splice(self.connection, upstream)


def _splice(one: socket.socket, other: socket.socket) -> None:
    """Copy in both directions until either side closes."""
    with selectors.DefaultSelector() as selector:
        selector.register(one, selectors.EVENT_READ, (one, other))
        selector.register(other, selectors.EVENT_READ, (other, one))
        while ready := selector.select(READ_S):
            for source, target in (key.data for key, _ in ready):
                if not (data := source.recv(MIB)):
                    return
                target.sendall(data)

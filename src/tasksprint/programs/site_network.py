"""Fetches from a package index as the machine's pip or uv would: with its proxy, certificates and passwords."""

import base64
import netrc
import os
import ssl
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from urllib.parse import SplitResult, unquote, urljoin, urlsplit
from urllib.request import proxy_bypass_environment  # type: ignore[attr-defined]

CONNECT_S, READ_S = 5.0, 300.0  # A machine that cannot reach its index must be left out within seconds.
REDIRECTS = 10
_AUTHORITIES = ("PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR")


class SiteNetwork:
    def __init__(self, settings: Mapping[str, str]) -> None:
        """`settings` has the installers' variables, and those that stand for their configuration files."""
        self._settings = settings
        found = {it: self._first("PIP_PROXY", *_cases(f"{it}_proxy"), *_cases("all_proxy")) for it in ("http", "https")}
        self.proxies = {scheme: url if "://" in url else f"http://{url}" for scheme, url in found.items() if url}
        self.direct_hosts = self._first(*_cases("no_proxy"))
        self._netrc = os.path.expanduser(self._first("NETRC") or "~/.netrc")
        self._identity = os.path.expanduser(self._first("PIP_CLIENT_CERT", "SSL_CLIENT_CERT"))
        self.files = [self._netrc, self._identity]  # Those with credentials.

    @contextmanager
    def open(self, method: str, url: str, index: str, accept: str = "*/*") -> Iterator[tuple[str, HTTPResponse]]:
        """Yield the final URL and the response. Only the host of `index` gets its password.

        Raises OSError, ValueError and HTTPException.
        """
        for _ in range(REDIRECTS):
            parts = urlsplit(url)
            headers = {"Accept": accept, "User-Agent": "tasksprint", **self._login(parts, urlsplit(index))}
            connection, target, more = self._connection(parts)
            with closing(connection):
                connection.connect()
                connection.sock.settimeout(READ_S)
                connection.request(method, target, headers=headers | more)
                with connection.getresponse() as response:
                    if response.status not in (301, 302, 303, 307, 308):
                        yield url, response
                        return
                    url = urljoin(url, response.getheader("Location", ""))
        raise HTTPException("too many redirects")

    def _connection(self, url: SplitResult) -> tuple[HTTPConnection, str, dict[str, str]]:
        """Return a connection, the target of the request, and the headers for a proxy."""
        if url.scheme not in ("http", "https"):
            raise ValueError(f"the scheme {url.scheme} is not supported")
        proxy, target = self.proxies.get(url.scheme), url._replace(scheme="", netloc="", fragment="").geturl() or "/"
        is_direct = not proxy or proxy_bypass_environment(_host(url), {"no": self.direct_hosts})
        first = url if is_direct or not proxy else urlsplit(proxy)
        if not is_direct and first.scheme != "http":
            raise ValueError(f"a proxy of the kind {first.scheme} is not supported")
        for_proxy = {} if is_direct else login_of(first, "Proxy-Authorization")
        if url.scheme == "http":
            whole = target if is_direct else f"http://{_host(url)}{target}"
            return HTTPConnection(_host(first), timeout=CONNECT_S), whole, for_proxy
        port = first.port or (443 if is_direct else 80)
        connection = HTTPSConnection(first.hostname or "", port, timeout=CONNECT_S, context=self._tls(url))
        if not is_direct:
            connection.set_tunnel(_host(url), headers=for_proxy)
        return connection, target, {}

    def _tls(self, url: SplitResult) -> ssl.SSLContext:
        context = ssl.create_default_context()
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Many a company's own authority fails this, and uv accepts it.
        for path in filter(os.path.exists, (os.path.expanduser(self._first(name)) for name in _AUTHORITIES)):
            context.load_verify_locations(*((None, path) if os.path.isdir(path) else (path,)))
        if self._identity:
            context.load_cert_chain(self._identity)
        trusted = f"{self._first('PIP_TRUSTED_HOST')} {self._first('UV_INSECURE_HOST')}".split()
        if {url.hostname, _host(url)} & {each.rpartition("://")[2] for each in trusted}:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context

    def _login(self, url: SplitResult, index: SplitResult) -> dict[str, str]:
        is_of_index = _host(url) == _host(index) and url.scheme in (index.scheme, "https")
        if found := login_of(url) or (is_of_index and login_of(index)):
            return found
        with suppress(OSError, netrc.NetrcParseError):
            if entry := netrc.netrc(self._netrc).authenticators(url.hostname or ""):
                return {"Authorization": _basic(entry[0], entry[2])}
        return {}

    def _first(self, *names: str) -> str:
        return next(filter(None, map(self._settings.get, names)), "")


def login_of(url: SplitResult, header: str = "Authorization") -> dict[str, str]:
    """Return the header for the credentials in a URL, if it has any."""
    return {} if url.username is None else {header: _basic(unquote(url.username), unquote(url.password or ""))}


def _basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def _host(url: SplitResult) -> str:
    return url.netloc.rpartition("@")[2]


def _cases(name: str) -> tuple[str, str]:
    return name, name.upper()

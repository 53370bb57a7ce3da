"""The machine's settings for pip and uv, in a form that a guest may read.

A guest's installer runs in the guest's sandbox, and builds the guest's code, so it cannot keep a secret. It therefore
gets no configuration file, and only the settings that are known to be harmless. Each index, and each proxy with a
password, is replaced by an address of the daemon's `index_relay`, which adds the credentials.
"""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, unquote

from tasksprint.basics.install_command import find_uv
from tasksprint.programs.index_relay import HOST, IndexRelay
from tasksprint.programs.site_network import SiteNetwork
from tasksprint.worker.packages import pip_settings

_SOURCES = re.compile(r"(PIP|UV)_((DEFAULT_|EXTRA_)?INDEX(_URL)?|FIND_LINKS)")
_FILES = re.compile(r"(PIP|UV)_(BUILD_)?CONSTRAINT|PIP_CERT|SSL_CERT_(FILE|DIR)|(REQUESTS|CURL)_CA_BUNDLE")
_HARMLESS = re.compile(
    r"(PIP|UV)_(NO_INDEX|OFFLINE|TIMEOUT|RETRIES|HTTP_\w+|TRUSTED_HOST|INSECURE_HOST|NATIVE_TLS|SYSTEM_CERTS|PRE(RELEASE)?"
    r"|(NO|ONLY|PREFER)_BINARY|NO_BUILD\w*|NO_CACHE\w*|RESOLUTION|INDEX_STRATEGY|EXCLUDE_NEWER|UPLOADED_PRIOR_TO"
    r"|REQUIRE_HASHES|LINK_MODE|TORCH_BACKEND|CONCURRENT_\w+)"
)
# uv's indexes may have a name, and commas separate its links.
_URL = re.compile(r"(?:([\w.-]+)=)?(https?://)([^\s/]*@)?(\S+?)(?=$|\s|,(?:[/~]|\w+://))", re.IGNORECASE)
_LOCAL = re.compile(r"(?:^|[\s,=])(file:)?([/~][^\s,]*)")


class GuestInstaller(NamedTuple):
    settings: dict[str, str]
    needed: list[Path]  # The local indexes, certificates and programs that the settings rely on.
    private: list[Path]  # The files that may have the machine's credentials.


def guest_installer(machine: Mapping[str, str], relay: IndexRelay) -> GuestInstaller:
    """`machine` has the installer's variables. Raises OSError if the relay is needed, and cannot start."""
    options = {f"PIP_{_as_variable(name)}": value for name, value in pip_settings.read(machine).items()}
    given = _with_files_of_uv({name: it for name, it in machine.items() if not name.startswith("PIP_")}) | options
    relay.network = network = SiteNetwork(given)
    settings = {name: value for name, value in given.items() if _HARMLESS.fullmatch(name)}
    needed = [Path(each) for each in filter(None, [find_uv()])]
    for name, value in given.items():
        if _SOURCES.fullmatch(name) or _FILES.fullmatch(name):
            settings[name] = _URL.sub(partial(_stand_in, name, given, relay), value)
            needed += (Path(os.path.expanduser(unquote(it) if url else it)) for url, it in _LOCAL.findall(value))
    proxies = {f"{scheme}_proxy": relay.proxy() if "@" in url else url for scheme, url in network.proxies.items()}
    proxies["no_proxy"] = ",".join(filter(None, [network.direct_hosts, HOST])) if network.direct_hosts != "*" else "*"
    settings |= proxies | {name.upper(): value for name, value in proxies.items()}
    # The usual files count too, even if a variable has switched them off.
    files = [it for each in (machine, {}) for it in (*pip_settings.files_of_pip(each), *pip_settings.files_of_uv(each))]
    private = [Path(each) for each in (*files, *network.files) if os.path.isfile(each) and not _is_public(each)]
    return GuestInstaller(settings | {"PIP_CONFIG_FILE": os.devnull, "UV_NO_CONFIG": "1"}, needed, private)


def _with_files_of_uv(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables together with those that stand for uv's configuration files."""
    found = dict(variables)

    def add(name: str, value: Any) -> None:
        if isinstance(value, list):
            found[name] = ("," if "LINKS" in name else " ").join(filter(None, [found.get(name), *map(str, value)]))
        elif isinstance(value, str | bool):
            found.setdefault(name, str(int(value)) if isinstance(value, bool) else value)

    for settings in pip_settings.read_uv(variables):
        for index in (each for each in settings.get("index", ()) if isinstance(each, dict) and "url" in each):
            named = f"{index['name']}={index['url']}" if "name" in index and "://" in index["url"] else index["url"]
            if index.get("format") == "flat":
                add("UV_FIND_LINKS", [index["url"]])
            elif index.get("default"):
                add("UV_DEFAULT_INDEX", named)
            elif not index.get("explicit"):
                add("UV_INDEX", [named])
        for name, value in settings.items():
            if name != "index":
                add(f"UV_{_as_variable(name.removeprefix('allow-'))}", value)
    if found.pop("UV_NO_INDEX", "0") == "1":  # uv has no such variable, but follows pip's if it has no index.
        links = found.get("UV_FIND_LINKS", "").replace(",", " ")
        found = {name: value for name, value in found.items() if not _SOURCES.fullmatch(name)}
        found |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": links}
    return found


def _stand_in(setting: str, given: Mapping[str, str], relay: IndexRelay, found: re.Match[str]) -> str:
    """Return what a guest gets instead of a URL in a setting."""
    name, scheme, login, rest = found.groups("")
    if not _SOURCES.fullmatch(setting):
        return scheme + rest
    # uv takes the credentials of an index from the variables with its name.
    parts = [quote(given.get(f"UV_INDEX_{_as_variable(name)}_{it}", ""), safe="") for it in ("USERNAME", "PASSWORD")]
    login = f"{':'.join(parts)}@" if any(parts) else login
    return relay.address_of(scheme + login + rest, is_index="INDEX" in setting)


def _as_variable(name: str) -> str:
    return re.sub(r"\W", "_", name).upper()


def _is_public(path: str) -> bool:
    """A guest's own pip should still find the machine's mirror."""
    with suppress(OSError):
        is_for_all = path.startswith("/etc/") and path.endswith(("pip.conf", "uv.toml")) and os.stat(path).st_mode & 4
        return bool(is_for_all) and b"@" not in Path(path).read_bytes()
    return False

"""Gives uv the machine's settings for pip, which uv does not read, and the system's certificates.

This file needs only the standard library, so a machine can run it before it has TaskSprint:
it then prints shell code that exports the variables, and appends the arguments to `"$@"`.

See https://pip.pypa.io/en/stable/topics/configuration/ and https://docs.astral.sh/uv/reference/environment/.
"""

import configparser
import os
import re
import shlex
import ssl
import sys
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

_INDEXES = {"index-url": "UV_INDEX_URL", "extra-index-url": "UV_EXTRA_INDEX_URL", "find-links": "UV_FIND_LINKS"}
_OTHERS = {
    "trusted-host": "UV_INSECURE_HOST", "client-cert": "SSL_CLIENT_CERT", "retries": "UV_HTTP_RETRIES",
    "timeout": "UV_HTTP_TIMEOUT",
}  # fmt: skip
_INDEX_OF_UV = re.compile(r"(uv.)?((default|extra|no).)?(index(.url)?|find.links)", re.IGNORECASE)


class ForUv(NamedTuple):
    environment: dict[str, str]
    arguments: list[str]  # These have no URL, because other users can read a command line.


def read(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the options that `pip install` would have."""
    parser = configparser.RawConfigParser(strict=False)
    for path in files_of_pip(environment):
        with suppress(configparser.Error, UnicodeError):
            parser.read(path)
    pairs = [pair for section in ("global", "install") if section in parser for pair in parser.items(section)]
    pairs += [(name[4:], value) for name, value in environment.items() if name.startswith("PIP_")]
    named = ((name.lower().replace("_", "-").removeprefix("--"), value) for name, value in pairs)
    return {name.replace("default-timeout", "timeout"): value for name, value in named if value}


def for_uv(environment: Mapping[str, str], *, has_index_url: bool = False) -> ForUv:
    """Return how to run uv. Its own settings win over pip's, and so does the `--index-url` of a requirements file."""
    options, arguments = read(environment), []
    for name in [*_INDEXES, "no-index"] if _has_own_index(environment) else ["index-url"] * has_index_url:
        options.pop(name, None)
    if options.get("no-index", "").lower() in ("1", "true", "yes", "on", "y", "t"):
        arguments.append("--no-index")
    if "timeout" in options:
        options["timeout"] = options["timeout"].partition(".")[0]
    if "find-links" in options:  # pip ignores a directory that does not exist.
        places = map(os.path.expanduser, options["find-links"].split())
        options["find-links"] = ",".join(it for it in places if "://" in it or os.path.exists(it))
    added = {to: " ".join(options[name].split()) for name, to in (_INDEXES | _OTHERS).items() if options.get(name)}
    if "extra-index-url" in options:
        added["UV_INDEX_STRATEGY"] = "unsafe-best-match"  # pip searches all indexes.
    proxies = dict.fromkeys(("HTTP_PROXY", "HTTPS_PROXY"), options["proxy"]) if "proxy" in options else {}
    return ForUv({**added, **environment, **proxies, **_certificates(options, environment)}, arguments)


def _certificates(options: Mapping[str, str], environment: Mapping[str, str]) -> dict[str, str]:
    system = ssl.get_default_verify_paths()
    named = options.get("cert") or environment.get("REQUESTS_CA_BUNDLE") or environment.get("CURL_CA_BUNDLE")
    if named and os.path.exists(named := os.path.expanduser(named)):
        found = {"SSL_CERT_FILE": system.cafile, "SSL_CERT_DIR": system.capath}
        found["SSL_CERT_DIR" if os.path.isdir(named) else "SSL_CERT_FILE"] = named
        return {name: path for name, path in found.items() if path}
    # The system's certificates replace uv's own, so a machine without any must not ask for them.
    has_store = sys.platform == "darwin" or system.cafile or (system.capath and os.listdir(system.capath))
    names = ("UV_SYSTEM_CERTS", "UV_NATIVE_TLS")  # Older versions of uv know only the second.
    return dict.fromkeys(names, "1") if has_store and environment.keys().isdisjoint(names) else {}


def files_of_pip(environment: Mapping[str, str]) -> list[str]:
    """Return pip's configuration files. A later one wins."""
    if (named := environment.get("PIP_CONFIG_FILE", "")) == os.devnull:
        return []
    home, (*shared, own) = environment.get("HOME") or os.path.expanduser("~"), _folders(environment)
    on_macos = ["/Library/Application Support"] * (sys.platform == "darwin")
    files = [*(f"{each}/pip/pip.conf" for each in shared + on_macos), "/etc/pip.conf"]
    if not os.path.exists(named):
        files += [f"{home}/.pip/pip.conf", f"{own}/pip/pip.conf", *(f"{home}{it}/pip/pip.conf" for it in on_macos)]
    return [*files, f"{sys.prefix}/pip.conf", named]


def _folders(environment: Mapping[str, str]) -> list[str]:
    """Return the system's directories for configuration, and then the user's."""
    home = environment.get("HOME") or os.path.expanduser("~")
    shared = (environment.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")
    return [*shared, environment.get("XDG_CONFIG_HOME") or f"{home}/.config"]


def files_of_uv(environment: Mapping[str, str]) -> list[str]:
    """Return uv's configuration files, other than a project's. An earlier one wins."""
    if named := environment.get("UV_CONFIG_FILE"):
        return [named]
    folders = [] if environment.get("UV_NO_CONFIG") else [*reversed(_folders(environment)), "/etc"]
    return [f"{each}/uv/uv.toml" for each in folders]


def read_uv(environment: Mapping[str, str]) -> list[dict[str, Any]]:
    """Return the settings for `uv pip` of each of those files."""
    found = []
    for path in files_of_uv(environment):
        with suppress(OSError, ValueError, TypeError), open(path, "rb") as file:
            settings = tomllib.load(file)
            found.append(settings | settings.get("pip", {}))
    return found


def _has_own_index(environment: Mapping[str, str]) -> bool:
    names = [name for name, value in environment.items() if name.startswith("UV_") and value]
    names += (name for settings in read_uv(environment) for name in settings)
    return any(map(_INDEX_OF_UV.fullmatch, names))


def as_shell_code(environment: Mapping[str, str]) -> str:
    wanted, arguments = for_uv(environment)
    exports = [f"export {name}={shlex.quote(it)}" for name, it in wanted.items() if environment.get(name) != it]
    return "\n".join([*exports, f'set -- "$@" {shlex.join(arguments)}'])


if __name__ == "__main__":
    print(as_shell_code(os.environ))

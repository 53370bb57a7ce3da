"""Credentials, which authenticate and authorize processes that do not hold the cluster's secret.

The coordinators hold the secret, and derive the cluster's signing key from it. A process that joins with a token for
any other role generates a key pair. A coordinator then signs a credential that names the role, the user and the public
key. The process stores a *pass*: its credential, its private key, and the cluster's public key, with which it verifies
its peers.

In the handshake (`wire.handshake`), each side signs the same data that would otherwise be authenticated with the
secret: its side of the handshake, the connection's TLS certificate, and both Hello messages, which contain the
credentials. So a credential is useless without its private key, and a client cannot pose as a coordinator.

A pass file is accepted wherever a secret file is. `Holder` handles both.
"""

import base64
import binascii
import hashlib
import hmac
from functools import lru_cache
from typing import Any

import msgspec
from msgspec import Struct

COORDINATOR, CLIENT, SUBMITTER, VIEWER = ROLES = ("coordinator", "client", "submitter", "viewer")
PREFIX = b"tsc1-"
# The id of a submitter's token begins with this if a coordinator has printed it for the cluster's owner. The token's
# key covers the id, and coordinators of every release copy it into the credential.
OWNERS_TOKEN = "owner-"
SIGNATURE_BYTES = 64
KEY_BYTES = 32
# The number of hex digits in a client's id. With 80 bits, finding another key with the same id is infeasible.
CLIENT_ID_CHARS = 20
# The clock skew, in seconds, that is tolerated at the start of a credential's validity. Expiry has no tolerance.
CLOCK_S = 86_400

# Maps a peer's side (dialer or acceptor) and the kind of connection to two things: a description of the action for
# error messages, and the roles that may perform it without the secret. Clients may open `submit` connections to ask
# about jobs whose outputs they keep.
_PURPOSES: dict[tuple[bytes, str], tuple[str, frozenset[str]]] = {
    (b"dialer", "peer"): ("act as a coordinator", frozenset()),
    (b"dialer", "client"): ("run tasks", frozenset([CLIENT])),
    (b"dialer", "submit"): ("query the coordinators about jobs", frozenset([SUBMITTER, VIEWER, CLIENT])),
    (b"dialer", "fetch"): ("fetch data from clients", frozenset([CLIENT, SUBMITTER, VIEWER])),
    (b"dialer", "relay"): ("connect through a coordinator", frozenset([CLIENT, SUBMITTER, VIEWER])),
    (b"acceptor", "fetch"): ("serve results", frozenset([CLIENT])),
}
_COORDINATORS_ONLY = "accept connections as a coordinator", frozenset[str]()


class BadCredential(ValueError):
    """A credential is invalid. The one-line message says what is wrong and what to do."""


class Credential(Struct, array_like=True, frozen=True, gc=False):
    """The identity and role of a process, as signed by a coordinator."""

    cluster: str
    role: str
    user: str
    token: str  # The id of the token used to join. Revoking that token revokes this credential.
    key: bytes  # The holder's public key.
    begins_s: int  # The start of validity, in Unix time.
    expires_s: int = 0  # The end of validity, in Unix time, or 0 for none.

    @property
    def is_guest(self) -> bool:
        """Whether the holder's programs need a sandbox (see `view.guests`)."""
        return self.role == SUBMITTER and not self.token.startswith(OWNERS_TOKEN)


FULL_ACCESS = Credential("", COORDINATOR, "", "", b"", 0)  # The rights of a peer that holds the secret.
NO_ACCESS = Credential("", "", "", "", b"", 0)  # The rights of a peer that is still joining with a token: none.


class Pass(Struct, array_like=True, frozen=True, gc=False):
    """A credential and the keys needed to use it, as stored in a pass file. The owner must keep the file private."""

    credential: bytes  # The signed credential.
    key: bytes  # The owner's private key.
    cluster_key: bytes  # The cluster's public key.


class Holder:
    """Authenticates this process, with either the cluster's secret or a pass (a credential and its private key)."""

    def __init__(self, data: bytes) -> None:
        """Parse the content of a secret file or a pass file. Raise BadCredential if the pass is corrupt."""
        self.secret = b"" if is_pass(data) else data
        self._pass = _read_pass(data) if is_pass(data) else None

    @property
    def credential(self) -> bytes:
        """The signed credential to present to peers, or empty if this process holds the secret."""
        return b"" if self._pass is None else self._pass.credential

    @property
    def cluster_key(self) -> bytes:
        return public_key(_signing_key(self.secret)) if self._pass is None else self._pass.cluster_key

    @property
    def key(self) -> bytes:
        """This process's private key, or empty if it holds the secret."""
        return b"" if self._pass is None else self._pass.key

    def sign(self, data: bytes) -> bytes:
        """Sign data with this process's key, or with the cluster's key if it holds the secret."""
        signature: bytes = _private(_signing_key(self.secret) if self._pass is None else self._pass.key).sign(data)
        return signature

    def own(self) -> Credential:
        """Return this process's own credential. Raise BadCredential if it is invalid."""
        return _read(self.credential, self.cluster_key) if self._pass is not None else FULL_ACCESS


_decode_pass = msgspec.msgpack.Decoder(Pass).decode
_decode_credential = msgspec.msgpack.Decoder(Credential).decode


def is_pass(data: bytes) -> bool:
    """Return whether a file's content is a pass (a credential and its keys) rather than the cluster's secret."""
    return data.startswith(PREFIX)


def _read_pass(data: bytes) -> Pass:
    try:
        return _decode_pass(base64.b64decode(data.removeprefix(PREFIX), validate=True))
    except binascii.Error, ValueError, msgspec.DecodeError:
        raise BadCredential(
            "the credential file is corrupt: run `tasksprint login TOKEN` to create a new one"
        ) from None


def _signing_key(secret: bytes) -> bytes:
    return hmac.digest(secret, b"tasksprint signing key", "sha256")


def write_pass(credential: bytes, key: bytes, cluster_key: bytes) -> bytes:
    return PREFIX + base64.b64encode(msgspec.msgpack.encode(Pass(credential, key, cluster_key)))


def issue(secret: bytes, credential: Credential) -> bytes:
    """Sign a credential with the cluster's key, and return the signature followed by the encoded credential."""
    data = msgspec.msgpack.encode(credential)
    return Holder(secret).sign(_credential_message(data)) + data


def check(signed: bytes, cluster_key: bytes, cluster: str, now_s: float) -> Credential:
    """Verify and decode a peer's credential.

    Raises:
        BadCredential: It belongs to another cluster, is not valid yet, or has expired.
    """
    credential = _read(signed, cluster_key)
    if credential.cluster != cluster:
        raise BadCredential(f"the credential is for cluster {credential.cluster!r}, not for cluster {cluster!r}")
    if now_s + CLOCK_S < credential.begins_s:
        raise BadCredential(
            f"the credential becomes valid only in {_duration_text(credential.begins_s - now_s)}: a clock is wrong, "
            "either on the machine that refuses it or on the coordinator that issued it"
        )
    if credential.expires_s and now_s > credential.expires_s:
        raise BadCredential(
            f"the credential expired {_duration_text(now_s - credential.expires_s)} ago, by the clock of the machine "
            "that refuses it: correct that clock if it is wrong, or join again with a new token"
        )
    return credential


def client_id(key: bytes) -> str:
    """Return the id of a client that joined with a token.

    The id is derived from the client's public key, so no other client can claim it.
    """
    return hashlib.sha256(b"tasksprint client" + key).hexdigest()[:CLIENT_ID_CHARS]


@lru_cache(4_096)
def warrant(secret: bytes, job_id: str, key: bytes) -> bytes:
    """Return a signed warrant for the client with this key to fetch the job's results from other clients."""
    return Holder(secret).sign(_warrant_message(job_id, key))


@lru_cache(4_096)
def is_warrant(signature: bytes, job_id: str, key: bytes, cluster_key: bytes) -> bool:
    return is_signed(cluster_key, signature, _warrant_message(job_id, key))


def _warrant_message(job_id: str, key: bytes) -> bytes:
    return b"tasksprint permit" + hashlib.sha256(key).digest() + job_id.encode()


def why_not(presented: Credential, side: bytes, kind: str) -> str:
    """Return why the credential's role may not act as `side` on a connection of this `kind`, or "" if it may."""
    purpose, roles = _PURPOSES.get((side, kind), _COORDINATORS_ONLY)
    return "" if presented.role in roles else f"{presented.user} is a {presented.role} here, and may not {purpose}"


@lru_cache(4_096)
def _read(signed: bytes, cluster_key: bytes) -> Credential:
    """Verify and decode a signed credential. The result is cached, because the same clients connect repeatedly."""
    data = signed[SIGNATURE_BYTES:]
    if not is_signed(cluster_key, signed[:SIGNATURE_BYTES], _credential_message(data)):
        raise BadCredential("the credential belongs to another cluster: join this cluster with one of its tokens")
    try:
        return _decode_credential(data)
    except msgspec.DecodeError, RecursionError:
        raise BadCredential("the credential cannot be decoded: install the same release everywhere") from None


def _credential_message(data: bytes) -> bytes:
    """Return the bytes to sign for a credential. The prefix keeps other signed data from passing as a credential."""
    return b"tasksprint credential" + hashlib.sha256(data).digest()


def _duration_text(time_s: float) -> str:
    for unit, length_s in (("days", 86_400), ("hours", 3_600), ("minutes", 60)):
        if time_s >= 2 * length_s:
            return f"{time_s / length_s:.0f} {unit}"
    return f"{time_s:.0f} s"


# --- Ed25519 ------------------------------------------------------------------------------------------------
# The cryptography package is imported on first use, because most commands on a local cluster never need it.


@lru_cache(64)
def _private(key: bytes) -> Any:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return Ed25519PrivateKey.from_private_bytes(key)


def public_key(key: bytes) -> bytes:
    public: bytes = _private(key).public_key().public_bytes_raw()
    return public


def is_signed(key: bytes, signature: bytes, data: bytes) -> bool:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, data)
    except InvalidSignature, ValueError:
        return False
    return True

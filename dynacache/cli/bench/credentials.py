"""A secret, a certificate and a token for the benchmarks of secured clusters."""

import contextlib
import os
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import attrs

from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.common.wire.credentials import format_token, verifier_of


@attrs.frozen
class Credentials:
    """A cluster secret, and the paths of the files that servers need."""

    secret: str
    secret_file: str
    ca: str
    cert: str
    key: str

    @property
    def secret_setting(self) -> str:
        """The setting of a node with the secret alone."""
        return f"network.secret_file={self.secret_file}"

    @property
    def tls_settings(self) -> list[str]:
        """The settings of a node with the secret and TLS."""
        return [self.secret_setting, f"tls.cert={self.cert}", f"tls.key={self.key}", f"tls.ca={self.ca}"]

    @property
    def tls_client(self) -> dict[str, str]:
        """The arguments of a client for such a node."""
        return {"secret": self.secret, "tls": self.ca}


@contextlib.contextmanager
def temporary_credentials(hosts: Sequence[str] = ("127.0.0.1",)) -> Iterator[Credentials]:
    """Create the files for the length of a block, with one certificate for all hosts."""
    from dynacache.common.tls.authority import Authority  # loads `cryptography`

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        secret = os.urandom(16).hex()
        (folder / "secret").write_text(secret)
        authority = Authority.create()
        ca, _ = authority.save(folder, "ca")
        cert, key = authority.issue("node", list(hosts), days=1).save(folder, "node")
        yield Credentials(secret, str(folder / "secret"), str(ca), str(cert), str(key))


def create_token(cluster: LocalCluster, prefix: str) -> str:
    """Return a new token that may read and write the keys with a prefix."""
    token = format_token(os.urandom(32))
    cluster.order(0, "token_create", name="bench", role="write", prefixes=[prefix], hash=verifier_of(token).hex())
    return token

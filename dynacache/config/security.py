"""The ``tls`` section."""

import attrs

from dynacache.errors import InvalidOption

_MODES = ("accept", "prefer", "require")


@attrs.frozen
class TlsConfig:
    """Encryption of client, HTTP and node traffic. The files are reloaded when they change."""

    cert: str = ""
    """PEM file with this node's certificate, followed by any intermediate certificates. TLS is off without it."""

    key: str = attrs.field(default="", repr=False)
    """PEM file with the certificate's private key."""

    ca: str = ""
    """PEM file with the authorities that sign the certificates of nodes and clients."""

    mode: str = "require"
    """``require`` refuses plain connections. To move a running cluster to TLS, go through ``accept`` (accept both, and
    connect to peers without TLS) and ``prefer`` (accept both, and connect with TLS).
    """

    require_client_cert: bool = False
    """Refuse TLS clients that present no certificate signed by ``ca``. They still need a token or the secret."""

    def __attrs_post_init__(self) -> None:
        """Check that TLS is configured completely or not at all."""
        if self.mode not in _MODES:
            raise InvalidOption(f"tls.mode: got {self.mode!r:.80}, expected accept, prefer or require")
        missing = [name for name in ("cert", "key", "ca") if not getattr(self, name)]
        if missing and (len(missing) < 3 or self.require_client_cert or self.mode != "require"):
            flags = ", ".join(f"--tls-{name}" for name in missing)
            raise InvalidOption(f"TLS needs a certificate, its key and a CA file; missing: {flags}")

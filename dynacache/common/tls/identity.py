"""A node's certificate and the authorities that it trusts."""

import ssl
import weakref
from functools import lru_cache
from pathlib import Path

import attrs
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from dynacache.common.tls.chain import chain_expiry_s, has_issued, parse_all
from dynacache.common.tls.contexts import client_context, load_identity, load_trust
from dynacache.common.tls.session import TlsSession
from dynacache.config.security import TlsConfig
from dynacache.errors import InvalidOption, TlsFailed


@lru_cache(maxsize=256)
def is_node_certificate(der: bytes | None) -> bool:
    """Return whether a verified certificate could identify a server, which one issued to a client cannot."""
    try:
        extensions = {type(each.value): each.value for each in x509.load_der_x509_certificate(der or b"").extensions}
    except (ValueError, x509.DuplicateExtension, x509.InvalidVersion, x509.UnsupportedGeneralNameType):
        return False
    if (usage := extensions.get(x509.ExtendedKeyUsage)) is not None:
        return ExtendedKeyUsageOID.SERVER_AUTH in usage
    names = extensions.get(x509.SubjectAlternativeName, ())
    return any(isinstance(name, x509.DNSName | x509.IPAddress) for name in names)


@attrs.define(eq=False)
class NodeTls:
    """The contexts made from the files at one time. A reload replaces the whole object."""

    settings: TlsConfig
    server: ssl.SSLContext
    client: ssl.SSLContext
    expires_s: float = attrs.field(default=0.0, init=False)
    """When the certificate or an authority in its chain expires, in Unix seconds."""
    problem: str = attrs.field(default="", init=False)
    """Why other nodes would reject the certificate; empty if they would not."""
    _has_lost_trust: weakref.WeakKeyDictionary[ssl.SSLContext, bool] = attrs.field(
        factory=weakref.WeakKeyDictionary, init=False
    )
    """Whether a context trusts an authority that has since been removed."""
    _verified: weakref.WeakSet[TlsSession] = attrs.field(factory=weakref.WeakSet, init=False)
    """The sessions of such contexts that are still trusted. Their chains are too slow to read at every check."""

    @classmethod
    def load(cls, settings: TlsConfig, host: str) -> "NodeTls":
        """Read the files, for a node that is reached at ``host``. Raises InvalidOption."""
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.minimum_version = ssl.TLSVersion.TLSv1_2
        server.verify_mode = ssl.CERT_REQUIRED if settings.require_client_cert else ssl.CERT_OPTIONAL
        server.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
        server.num_tickets = 0
        load_trust(server, settings.ca, InvalidOption)
        load_identity(server, settings.cert, settings.key, InvalidOption)
        loaded = cls(settings, server, client_context(settings.ca, settings.cert, settings.key, InvalidOption))
        loaded._examine(host)
        return loaded

    @property
    def is_required(self) -> bool:
        """Whether plain connections are refused."""
        return self.settings.mode == "require"

    def accept(self) -> TlsSession:
        """Return the server's end of a new connection."""
        return TlsSession(self.server)

    def check_peer(self, session: TlsSession) -> None:
        """Raise TlsFailed unless the other side has presented a node's certificate."""
        if not is_node_certificate(session.peer_certificate()):
            raise TlsFailed("TLS: a node must present a node certificate, and a client certificate is not one")

    def still_trusts(self, session: TlsSession) -> bool:
        """Return False if an open connection may have been admitted by an authority that has since been removed."""
        context = session.context
        if context not in self._has_lost_trust:
            self._has_lost_trust[context] = not _authorities(context) <= _authorities(self.server)
        if not self._has_lost_trust[context] or not session.is_established or session in self._verified:
            return True
        is_anonymous = session.peer_certificate() is None
        is_trusted = is_anonymous or any(_is_signed_in(self.server, der) for der in session.peer_chain())
        if is_trusted:
            self._verified.add(session)
        return is_trusted

    def _examine(self, host: str) -> None:
        """Connect to this node in memory, as a peer would."""
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname = False
        unverified.verify_mode = ssl.CERT_NONE
        try:
            reader = TlsSession(unverified, host)
            reader.decrypt(_reply(self.accept(), reader))
            certificate = x509.load_der_x509_certificate(reader.peer_certificate() or b"")
            trusted = parse_all(_authorities(self.server))
            self.expires_s = chain_expiry_s([certificate, *_certificates_in(self.settings.cert)], trusted)
            ours, theirs = self.accept(), TlsSession(self.client, host)
            for _ in range(3):
                theirs.decrypt(_reply(ours, theirs))
            self.check_peer(ours)
        except (TlsFailed, ValueError) as error:
            self.problem = str(error).removeprefix("TLS: ")


def _authorities(context: ssl.SSLContext) -> set[bytes]:
    return set(context.get_ca_certs(binary_form=True))


@lru_cache(maxsize=1024)
def _is_signed_in(context: ssl.SSLContext, der: bytes) -> bool:
    """Return whether one of a context's authorities has issued a certificate."""
    return any(has_issued(issuer, each) for each in parse_all([der]) for issuer in parse_all(_authorities(context)))


def _certificates_in(path: str) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(Path(path).read_bytes())
    except (OSError, ValueError, x509.InvalidVersion):
        return []


def _reply(server: TlsSession, client: TlsSession) -> bytes:
    server.decrypt(client.outgoing())
    return server.outgoing()

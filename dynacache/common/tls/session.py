"""One TLS connection as bytes in and bytes out, for code that reads and writes its own socket.

Everything that is passed in is decrypted at once, so no plaintext waits where a selector cannot see it. Data goes
through OpenSSL's buffers in small pieces, because they never shrink.
"""

import contextlib
import ssl
import sys
from typing import Final

from dynacache.errors import TlsFailed

HANDSHAKE_BYTE: Final = 0x16
"""The first byte of every TLS connection. No frame, HTTP request or Redis command begins with it."""
_RECORD_BYTES: Final = 16 * 1024
_PIECE_BYTES: Final = 32 * 1024

_UNTRUSTED: Final = "is not signed by a trusted certificate authority; check the CA file"
_VERIFY_CODES: Final = {
    **dict.fromkeys((2, 7, 18, 19, 20, 21), _UNTRUSTED),
    9: "is not valid yet; check the clocks",
    10: "has expired",
    26: "has the wrong extended key usage; a node needs serverAuth and clientAuth, and a client needs clientAuth",
}
_HOST_MISMATCH: Final = (62, 64)
_REASONS: Final = {
    "WRONG_VERSION_NUMBER": "the other side does not use TLS",
    "RECORD_LAYER_FAILURE": "the other side does not use TLS",
    "CERTIFICATE_EXPIRED": "the other side says that this side's certificate has expired",
    "UNKNOWN_CA": "the other side does not trust the authority that signed this side's certificate",
    "DECRYPT_ERROR": "the other side does not trust the authority that signed this side's certificate",
    "CERTIFICATE_REQUIRED": "the other side requires a client certificate",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the other side sent no client certificate",
    "BAD_CERTIFICATE": "the other side rejected this side's certificate; check its host names and dates",
    "UNSUPPORTED_CERTIFICATE": "the other side rejected the extended key usage of this side's certificate",
    "KEY_VALUES_MISMATCH": "the private key does not belong to the certificate",
    "NO_CERTIFICATE_OR_CRL_FOUND": "it contains no PEM certificate",
}


def explain(error: OSError, host: str | None = None) -> str:
    """Return the cause of an error of the ``ssl`` module in plain words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _HOST_MISMATCH:
            return f"the certificate is not valid for the host name {host!r}"
        return f"the certificate {_VERIFY_CODES.get(error.verify_code, f'is invalid: {error.verify_message}')}"
    if isinstance(error, ssl.SSLError):
        reason = (getattr(error, "reason", None) or "").rpartition("_ALERT_")[2]
        return _REASONS.get(reason) or reason.lower().replace("_", " ") or "it is not in PEM format"
    return error.strerror or str(error)


class TlsSession:
    """Either end of a connection. ``host`` is the name to verify, and None makes this the server's end."""

    __slots__ = (
        "__weakref__",
        "_held",
        "_host",
        "_incoming",
        "_outgoing",
        "_tls",
        "_unread",
        "is_closed",
        "is_established",
    )

    def __init__(self, context: ssl.SSLContext, host: str | None = None) -> None:
        """A client's first message is ready afterwards. Raises TlsFailed."""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._host = host
        self._held = b""
        self._unread = b""
        self.is_established = False
        self.is_closed = False
        """The other side has said that it sends no more."""
        try:
            self._tls = context.wrap_bio(self._incoming, self._outgoing, host is None, host and host.rstrip("."))
        except (ssl.SSLError, ValueError) as error:
            raise TlsFailed(f"TLS: {error}") from None
        self.decrypt(b"")

    @property
    def has_output(self) -> bool:
        """Whether `outgoing` would return something."""
        return bool(self._outgoing.pending)

    @property
    def context(self) -> ssl.SSLContext:
        """The context that verified the other side."""
        return self._tls.context

    def peer_certificate(self) -> bytes | None:
        """Return the other side's verified certificate as DER, if it sent one."""
        return self._tls.getpeercert(binary_form=True)

    def peer_chain(self) -> list[bytes]:
        """Return that certificate and the authorities through which it was verified, as DER."""
        if sys.version_info >= (3, 13):
            return self._tls.get_verified_chain()
        chain = self._tls._sslobj.get_verified_chain()  # type: ignore[attr-defined]  # private in these versions
        return [ssl.PEM_cert_to_DER_cert(certificate.public_bytes()) for certificate in chain or ()]

    def outgoing(self) -> bytes:
        """Return what TLS itself must send: its handshake, or an alert after a failure."""
        return self._outgoing.read()

    def encrypt(self, data: bytes | memoryview) -> bytes:
        """Return the bytes to send. Data is held back until the handshake is done. Raises TlsFailed."""
        if not self.is_established:
            self._held += data
            return self._outgoing.read()
        try:
            if len(data) <= _PIECE_BYTES:
                if data:
                    self._tls.write(data)
                return self._outgoing.read()
            view = memoryview(data)
            pieces = []
            for start in range(0, len(view), _PIECE_BYTES):
                self._tls.write(view[start : start + _PIECE_BYTES])
                pieces.append(self._outgoing.read())
            return b"".join(pieces)
        except ssl.SSLError as error:
            raise self._failure(error) from None

    def decrypt(self, data: bytes | memoryview) -> bytes:
        """Take received bytes and return the plaintext that they complete. Raises TlsFailed."""
        if len(data) > _PIECE_BYTES:
            view = memoryview(data)
            return b"".join([self.decrypt(view[at : at + _PIECE_BYTES]) for at in range(0, len(view), _PIECE_BYTES)])
        plain = self._unread
        self._unread = b""
        if self.is_closed:
            return plain
        incoming = self._incoming
        incoming.write(data)
        try:
            if not self.is_established:
                self._shake_hands()
            # A read returns one whole record, so this ends without the cost of an exception.
            while incoming.pending:
                if not (record := self._tls.read(_RECORD_BYTES)):
                    self.is_closed = True
                    break
                plain += record
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.is_closed = True
        except ssl.SSLError as error:
            raise self._failure(error) from None
        return plain

    def put_back(self, plain: bytes) -> None:
        """Make the next `decrypt` begin with this plaintext. No selector sees it, so call that at once."""
        self._unread = plain

    def goodbye(self) -> bytes:
        """Return the bytes that announce the end of this side's data."""
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        return self._outgoing.read()

    def _shake_hands(self) -> None:
        self._tls.do_handshake()
        self.is_established = True
        if self._held:
            self._tls.write(self._held)
            self._held = b""

    def _failure(self, error: ssl.SSLError) -> TlsFailed:
        self.is_established = False
        return TlsFailed(f"TLS: {explain(error, self._host)}")

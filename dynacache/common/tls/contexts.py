"""Builds ``ssl.SSLContext`` objects from files, with errors that name the file and the cause."""

import os
import ssl
from typing import NoReturn

from dynacache.common.tls.session import explain
from dynacache.errors import DynacacheError, InvalidRequest

_Path = str | os.PathLike[str]


def load_trust(context: ssl.SSLContext, ca: _Path, error: type[DynacacheError]) -> None:
    """Trust the authorities in a PEM file, which may be intermediate ones."""
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_verify_locations(ca)
    except (OSError, ValueError) as cause:
        raise error(f"cannot load the CA file {_shown(ca)}: {_reason(cause)}") from None


def load_identity(context: ssl.SSLContext, cert: _Path, key: _Path | None, error: type[DynacacheError]) -> None:
    """Present this certificate chain. Without ``key``, the key is in the same file."""

    def refuse_prompt() -> NoReturn:
        raise ValueError("the key is protected by a passphrase, which is not supported")

    try:
        context.load_cert_chain(cert, key, refuse_prompt)
    except (OSError, ValueError) as cause:
        files = f"the certificate {_shown(cert)} with the key {_shown(key or cert)}"
        raise error(f"cannot load {files}: {_reason(cause)}") from None


def client_context(
    ca: _Path | None = None,
    cert: _Path | None = None,
    key: _Path | None = None,
    error: type[DynacacheError] = InvalidRequest,
) -> ssl.SSLContext:
    """Return a context that verifies host names against ``ca``, or else against the system's authorities."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if ca:
        load_trust(context, ca, error)
    else:
        context.load_default_certs()
    if cert:
        load_identity(context, cert, key, error)
    return context


def context_of(tls: object) -> ssl.SSLContext:
    """Return the context for a client's ``tls`` argument. Raises InvalidRequest."""
    if isinstance(tls, ssl.SSLContext):
        if tls.protocol == ssl.PROTOCOL_TLS_SERVER:
            raise InvalidRequest("tls: got a server's context, expected one from ssl.create_default_context()")
        return tls
    if tls is True:
        return client_context()
    if tls and isinstance(tls, str | os.PathLike):
        return client_context(tls)
    raise InvalidRequest(f"tls: got {tls!r:.80}, expected True, the path of a CA file, or an ssl.SSLContext")


def _shown(path: _Path) -> str:
    return "(got PEM text, expected a path)" if "-----" in str(path) else str(path)


def _reason(cause: Exception) -> str:
    return explain(cause) if isinstance(cause, OSError) else str(cause)

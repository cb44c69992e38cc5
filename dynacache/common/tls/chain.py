"""Finds when a certificate stops being trusted, which an authority above it may decide."""

import contextlib
import warnings
from collections.abc import Iterable, Sequence

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

_DEPTH_LIMIT = 8


def parse_all(encoded: Iterable[bytes]) -> list[x509.Certificate]:
    """Parse DER certificates. A CA bundle may hold old ones that OpenSSL accepts and `cryptography` does not."""
    found = []
    with warnings.catch_warnings(action="ignore"):
        for der in encoded:
            with contextlib.suppress(ValueError, x509.InvalidVersion):
                found.append(x509.load_der_x509_certificate(der))
    return found


def chain_expiry_s(presented: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]) -> float:
    """Return the earliest expiry in the chain from the first presented certificate to a trusted one.

    Of several chains, as with a renewed or cross-signed authority, the one that lasts longest counts. Without any,
    this is the certificate's own expiry.
    """

    def until_s(chain: list[x509.Certificate]) -> float:
        last = chain[-1]
        own_s = min(each.not_valid_after_utc.timestamp() for each in chain) if last in trusted else 0.0
        if own_s and last.issuer == last.subject:
            return own_s
        issuers = [each for each in candidates if each not in chain and has_issued(each, last)]
        return max((until_s([*chain, each]) for each in issuers if len(chain) < _DEPTH_LIMIT), default=0.0) or own_s

    candidates = dict.fromkeys((*presented, *trusted))
    return until_s([presented[0]]) or presented[0].not_valid_after_utc.timestamp()


def has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Return whether one certificate is signed by another."""
    try:
        if certificate.issuer != issuer.subject:
            return False
    except ValueError:
        return False
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature:
        return False
    except (TypeError, UnsupportedAlgorithm, ValueError):
        pass  # the signature cannot be checked here, so the name decides
    return True

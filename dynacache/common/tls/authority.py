"""A private certificate authority in a directory: ``ca.pem`` and ``ca-key.pem``, and the certificates that it signs."""

import ipaddress
import os
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import attrs
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from dynacache.common.tls.files import replace_file
from dynacache.errors import InvalidOption

AUTHORITY_DAYS: Final = 3_650
_BACKDATED: Final = timedelta(hours=1)
"""So that a machine whose clock is behind accepts a new certificate."""
_DNS_NAME: Final = re.compile(r"(\*\.)?[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")


def subject_name(host: str) -> x509.GeneralName:
    """Return a host name, a wildcard or an IP address as it stands in a certificate. Raises InvalidOption."""
    try:
        address = ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        try:
            name = host.rstrip(".").encode("idna").decode().lower()
        except UnicodeError:
            name = ""
        if len(name) <= 253 and _DNS_NAME.fullmatch(name):
            return x509.DNSName(name)
    else:
        if not address.is_unspecified:
            return x509.IPAddress(address)
    raise InvalidOption(f"host: got {host!r:.80}, expected the name or IP address of a node, without a port")


@attrs.frozen
class Issued:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    def save(self, directory: Path, name: str) -> tuple[Path, Path]:
        """Replace ``NAME.pem`` and ``NAME-key.pem``, and return their paths. Only the owner can read the key."""
        pem = serialization.Encoding.PEM
        paths = (directory / f"{name}.pem", directory / f"{name}-key.pem")
        key = self.key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        replace_file(paths[1], key, 0o600)
        replace_file(paths[0], self.certificate.public_bytes(pem), 0o644)
        return paths


@attrs.frozen
class Authority(Issued):
    """A self-signed certificate that signs others."""

    @classmethod
    def create(cls) -> "Authority":
        """Return a new authority. Its name is unique, so that a CA file can hold an old and a new one."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = f"dynacache CA {os.urandom(4).hex()}"
        builder = _builder(name, key, AUTHORITY_DAYS, is_authority=True).issuer_name(_name(name))
        return cls(builder.sign(key, hashes.SHA256()), key)

    @classmethod
    def load(cls, directory: Path) -> "Authority":
        """Read the authority of a directory. Raises InvalidOption."""
        context = f"cannot use the certificate authority in {directory}"
        try:
            key = serialization.load_pem_private_key((directory / "ca-key.pem").read_bytes(), None)
            certificates = x509.load_pem_x509_certificates((directory / "ca.pem").read_bytes())
        except OSError as error:
            raise InvalidOption(f"{context}: {error.filename}: {error.strerror}") from None
        except (TypeError, UnsupportedAlgorithm, ValueError):
            raise InvalidOption(f"{context}: expected the PEM files that `dynacache tls init` writes") from None
        for certificate in certificates:
            if isinstance(key, ec.EllipticCurvePrivateKey) and certificate.public_key() == key.public_key():
                return cls(certificate, key)
        raise InvalidOption(f"{context}: ca-key.pem is not an elliptic-curve key of a certificate in ca.pem")

    def issue(self, name: str, hosts: Sequence[str], days: float) -> Issued:
        """Return a node's certificate, or without hosts a client's. Raises InvalidOption for a bad host."""
        key = ec.generate_private_key(ec.SECP256R1())
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if hosts else [])]
        builder = (
            _builder(name, key, days, is_authority=False)
            .issuer_name(self.certificate.subject)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        )
        if hosts:
            names = x509.SubjectAlternativeName(dict.fromkeys(map(subject_name, hosts)))
            builder = builder.add_extension(names, critical=False)
        return Issued(builder.sign(self.key, hashes.SHA256()), key)


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name.encode()[:64].decode(errors="ignore"))])


def _builder(name: str, key: ec.EllipticCurvePrivateKey, days: float, *, is_authority: bool) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    end = now + timedelta(days=days)
    usage = x509.KeyUsage(True, False, False, False, False, is_authority, is_authority, False, False)
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, end) - _BACKDATED)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(is_authority, 0 if is_authority else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )

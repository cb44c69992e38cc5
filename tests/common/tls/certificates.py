"""A certificate authority and its files."""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from dynacache.common.tls.authority import Authority


def authority(name, days, parent=None, key=None):
    """A root, or with a parent an intermediate authority."""
    key, now = key or ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    issuer = parent.certificate.subject if parent else subject
    period = now - timedelta(9), now + timedelta(days)
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number(), *period)
    builder = builder.add_extension(x509.BasicConstraints(True, None), True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
    return Authority(builder.sign(parent.key if parent else key, hashes.SHA256()), key)


def pem(*issued):
    return b"".join(each.certificate.public_bytes(serialization.Encoding.PEM) for each in issued)

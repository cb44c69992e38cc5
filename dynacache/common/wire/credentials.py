"""The format of access tokens, and the values derived from one.

A token is ``dct_`` and 256 random bits. Its *key* is a hash of it, its *verifier* a hash of the key, and its id the
start of the verifier. Nodes store only the verifier, which cannot be used to log in. As in SCRAM (RFC 5802), a client
proves that it knows the key without sending it. A fast hash is enough, because a random token cannot be guessed.
"""

import base64
import hashlib
import re
from typing import Final

VERIFIER_BYTES: Final = 32
_TOKEN: Final = re.compile(r"dct_[a-z2-7]{52}")
_SECRET_LIMIT_BYTES: Final = 4096


def format_token(random_bytes: bytes) -> str:
    """Return the token made of 32 unpredictable bytes."""
    return "dct_" + base64.b32encode(random_bytes).decode().rstrip("=").lower()


def is_token(credential: str | None) -> bool:
    """Return whether a credential is a token rather than a cluster secret."""
    return credential is not None and _TOKEN.fullmatch(credential) is not None


def token_key(credential: str) -> bytes:
    """Return what a client proves that it knows."""
    return hashlib.sha256(b"dynacache token " + credential.encode(errors="surrogateescape")).digest()


def verifier_of(credential: str) -> bytes:
    """Return what a node stores."""
    return hashlib.sha256(token_key(credential)).digest()


def token_id(verifier: bytes) -> str:
    """Return the public name of a token."""
    return verifier[:8].hex()


def secret_in(text: str) -> str:
    """Return the first non-blank line of a secret file. A longer one is cut, in the same way in every release."""
    return text.encode()[:_SECRET_LIMIT_BYTES].strip().partition(b"\n")[0].strip().decode(errors="ignore")

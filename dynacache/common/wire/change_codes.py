"""The 64-bit codes with which nodes invalidate near caches.

The low 48 bits are a hash of a key, a tag or a key prefix. The high 16 bits are 0, or the length of the prefix plus
one. Codes are short and reveal no key, so a node sends the same ones to every near cache without tracking their
contents. A collision only drops an extra entry.
"""

import struct
from typing import Final

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.partitions import fingerprint
from dynacache.common.wire.marker_names import PATTERN, TAG
from dynacache.common.wire.patterns import literal_prefix

CODE_BYTES: Final = 8


def key_code(key: bytes) -> int:
    """Return the code of a qualified key."""
    return fingerprint(key) >> 16


def tag_code(namespace: bytes, tag: bytes) -> int:
    """Return the code of a tag. The hashed bytes cannot be a valid key."""
    return key_code(b"\x00\xff%b\x00%b" % (namespace, tag))


def prefix_code(prefix: bytes) -> int:
    """Return the code of all qualified keys that begin with a prefix."""
    return len(prefix) + 1 << 48 | key_code(prefix)


def prefix_length(code: int) -> int:
    """Return the length of a code's prefix, or -1 for the code of a key or tag."""
    return (code >> 48) - 1


def epoch_code(kind: int, namespace: bytes, argument: bytes) -> int:
    """Return a code that covers an invalidation. For a pattern, it covers all keys with the literal prefix."""
    if kind == TAG:
        return tag_code(namespace, argument)
    return prefix_code(qualify(namespace.decode(), literal_prefix(argument) if kind == PATTERN else b""))


def unpack(codes: bytes) -> tuple[int, ...]:
    """Return the codes of a poll's answer."""
    return struct.unpack_from(f">{len(codes) // CODE_BYTES}Q", codes)


EVERYTHING: Final = prefix_code(b"")

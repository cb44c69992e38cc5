"""Names of invalidation markers in the catalogue and on the wire.

A name is ``E``, the kind, the length of the namespace, the namespace, and the tag or pattern. Markers merge as all
catalogue entries do (the larger timestamp wins), so they need no replication of their own.
"""

from typing import Final

from dynacache.common.wire.patterns import PATTERN_LIMIT_BYTES
from dynacache.types import TAG_LIMIT_BYTES

MARKER_PREFIX: Final = b"E"
"""The first byte, which distinguishes markers from other catalogue entries."""

FLUSH, TAG, PATTERN, ALL_TAGS = b"ftpa"
"""What is invalidated: a namespace, a tag, a key pattern, or every tagged value."""

_LIMITS: Final = {FLUSH: 0, ALL_TAGS: 0, TAG: TAG_LIMIT_BYTES, PATTERN: PATTERN_LIMIT_BYTES}


def marker_name(kind: int, namespace: bytes, argument: bytes = b"") -> bytes:
    """Return the name of a marker. ``argument`` is the tag or the pattern."""
    return b"%c%c%c%s%s" % (MARKER_PREFIX, kind, len(namespace), namespace, argument)


def parse_marker_name(name: bytes) -> tuple[int, bytes, bytes]:
    """Return (kind, namespace, argument). Raises ValueError for a malformed name."""
    if len(name) < 3 or name[:1] != MARKER_PREFIX or name[1] not in _LIMITS or len(name) < 3 + name[2]:
        raise ValueError(f"marker name: got {name!r:.80}")
    end = 3 + name[2]
    kind = name[1]
    argument = name[end:]
    if len(argument) > _LIMITS[kind] or bool(argument) != bool(_LIMITS[kind]):
        raise ValueError(f"marker name: got {name!r:.80}, with {len(argument)} bytes of tag or pattern")
    return kind, name[3:end], argument

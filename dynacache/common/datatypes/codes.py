"""The codes of the collection types, which clients and nodes share."""

from typing import Final

SET: Final = 1
HASH: Final = 2
SORTED_SET: Final = 3
LIST: Final = 4
BITMAP: Final = 5
HYPERLOGLOG: Final = 6

TYPE_NAMES: Final = {
    SET: "set",
    HASH: "hash",
    SORTED_SET: "sorted_set",
    LIST: "list",
    BITMAP: "bitmap",
    HYPERLOGLOG: "hyperloglog",
}
"""The prefix of an operation's name, by type code."""

OFFSET_LIMIT: Final = 2**63
"""The offsets of a bitmap are below this."""

CURSOR_BYTES: Final = 4
"""The cursor of a scan is the hash of a member, and has this length."""

# Sorted sets
ONLY_NEW: Final = 1
"""Flag of ``add``: do not change existing members (NX)."""
ONLY_PRESENT: Final = 2
"""Flag of ``add``: add no new members (XX)."""
ONLY_HIGHER: Final = 4
"""Flag of ``add``: change a score only to a higher one (GT)."""
ONLY_LOWER: Final = 8
"""Flag of ``add``: change a score only to a lower one (LT)."""
COUNT_CHANGED: Final = 16
"""Flag of ``add``: count changed scores as well as new members (CH)."""

ABOVE_MINIMUM: Final = 1
"""Range flag: exclude the minimum."""
BELOW_MAXIMUM: Final = 2
"""Range flag: exclude the maximum."""


def no_value_text(type_code: int) -> str:
    """Return the text of the ``WrongType`` for a plain read of a collection."""
    return f"the key holds a {TYPE_NAMES[type_code].replace('_', ' ')}; read it with that type's operations"

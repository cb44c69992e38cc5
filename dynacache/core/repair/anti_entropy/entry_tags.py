"""Four-byte entry tags, by which two sides find the differing entries of a leaf.

Usually one of a leaf's ten entries differs, and a full entry takes 29 bytes. A tag is the top half of (fingerprint XOR
version hash) times a random odd number, drawn for each message. Tags collide once in four billion. A leaf is settled
only after two repairs with different multipliers, so a collision cannot hide a difference.
"""

from collections.abc import Sequence

from dynacache.core.storage.merkle.listing import Listed

_MASK = 2**64 - 1


def tags_of(listed: Sequence[Listed], multiplier: int) -> list[int]:
    """Return the tag of each entry. ``multiplier`` is odd and below 2**64."""
    return [((each[1] ^ each[2]) * multiplier & _MASK) >> 32 for each in listed]


def unmatched(ours: Sequence[int], theirs: Sequence[int]) -> tuple[list[int], list[int]]:
    """Return the positions of the tags that only we have, and of those that only they have."""
    known = set(ours)
    given = set(theirs)
    return (
        [index for index, tag in enumerate(ours) if tag not in given],
        [index for index, tag in enumerate(theirs) if tag not in known],
    )

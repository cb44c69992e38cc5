"""Decides how an intersection or difference reads its inputs, in the Redis listener and in the client.

Every member of the result is in one input, the *lead*. An input that is much larger than the lead is not read whole,
but *probed*: it is asked which of the lead's members it has.
"""

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

SetOperation = Literal["union", "inter", "diff"]

PROBE_COUNT: Final = 512
"""The members that one call looks up. Each may decode a page."""

LOOKUP_COST: Final = 32
"""Looking up or drawing one member costs as much as listing this many."""


class Probing(NamedTuple):
    """The indexes of the lead, and of the inputs to probe. The others are read whole."""

    lead: int
    probed: list[int]


def choose_probing(operation: SetOperation, sizes: Sequence[int]) -> Probing:
    """Decide for inputs with these numbers of members."""
    if operation == "union":
        return Probing(lead=0, probed=[])
    lead = sizes.index(min(sizes)) if operation == "inter" else 0
    return Probing(lead, [index for index, size in enumerate(sizes) if size > LOOKUP_COST * (sizes[lead] + 1)])

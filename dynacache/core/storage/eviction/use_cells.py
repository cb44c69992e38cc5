"""The format of S3-FIFO's cells: a use count, and the *period* of the last use.

Keys that share a cell reset and lower each other's count. None can remove a recent period, so sharing may keep an
unused entry longer, but never makes an entry in use look unused.

Periods are numbered from 1 and wrap. An old one is erased whenever its count is lowered. If its number comes round
before that, the entry may be requeued once more than it deserves.
"""

from functools import cache
from typing import Final

import attrs

RECENT_PERIODS: Final = 3
"""A use is recent during so many periods, including its own."""


@attrs.frozen
class CellTables:
    """What each value of a cell means or becomes during one period."""

    next_period: int
    used: bytes
    lowered: bytes
    """With one use fewer."""
    reset: bytes
    """With a count of 0."""
    ranks: bytes
    """0 if the entry is unused. A recent use ranks above any count."""
    large_ranks: bytes
    """Among the entries in use, large ones rank lower: one makes room for many, and may only share a used cell."""
    news: bytes
    """Whether a use changes the cell."""
    uses: bytes
    """The count, up to 3."""


@cache
def cell_tables(most_uses: int, period: int) -> CellTables:
    """Return the tables of a period. ``most_uses + 1`` is a power of two."""
    base = most_uses + 1
    period_count = 256 // base - 1
    recent = {(period - 1 - age) % period_count + 1 for age in range(RECENT_PERIODS)}
    cells = range(256)
    counts = bytes([cell % base for cell in cells])
    reset = bytes([cell - counts[cell] if cell // base in recent else 0 for cell in cells])
    used = bytes([period * base + min(count + 1, most_uses) for count in counts])
    return CellTables(
        next_period=period % period_count + 1,
        used=used,
        lowered=bytes([reset[cell] + max(counts[cell] - 1, 0) for cell in cells]),
        reset=reset,
        ranks=bytes([counts[cell] + (2 * base if reset[cell] else 0) for cell in cells]),
        large_ranks=bytes([counts[cell] + (base if reset[cell] else 0) for cell in cells]),
        news=bytes([used[cell] != cell for cell in cells]),
        uses=bytes([min(count, 3) for count in counts]),
    )

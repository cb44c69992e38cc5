"""The cells of the sweep that are worse than on an earlier release on purpose, and why.

A ceiling is the most that a cell may count in the sweep's four seeds. It is about a tenth above the count for which the
trade was made, so that the reason cannot excuse a new fault.
"""

from typing import NamedTuple


class Trade(NamedTuple):
    baselines: str
    """Releases, or "first-owner-reads" for a cost of local reads."""
    reason: str
    ceilings: dict[str, dict[str, int]]
    """By case and harm."""


TRADES = (
    Trade(
        "first-owner-reads",
        "An owner that is cut off or has just returned answers its zone's reads until it learns that it is lagging.",
        {"5 nodes, crash during cut-off": {"old": 290}, "5 nodes, joint returns, with disks": {"old": 21}},
    ),
)


def reason_for(cell):
    for trade in TRADES:
        ceiling = trade.ceilings.get(cell.case, {}).get(cell.harm)
        if cell.baseline in trade.baselines.split() and ceiling is not None and cell.now <= ceiling:
            return trade.reason
    return None

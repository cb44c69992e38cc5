"""The cells of the sweep that are worse than on an earlier release on purpose, and why."""

import re
from typing import NamedTuple


class Trade(NamedTuple):
    releases: str
    cases: str
    """A regular expression."""
    harms: str
    reason: str


TRADES = ()


def reason_for(cell):
    for trade in TRADES:
        is_named = cell.release in trade.releases.split() and cell.harm in trade.harms.split()
        if is_named and re.search(trade.cases, cell.case):
            return trade.reason
    return None

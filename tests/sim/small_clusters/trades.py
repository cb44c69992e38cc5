"""The cells of the sweep that are worse than on an earlier release on purpose, and why."""

import re
from typing import NamedTuple


class Trade(NamedTuple):
    releases: str
    cases: str
    """A regular expression."""
    harms: str
    reason: str


TRADES = (
    Trade(
        "0.10.0",
        "(pause|cut-off) after crash, with disks|crash during cut-off|restarts beside a dead node$",
        "python redis counts",
        "A warming owner completes a majority only once gossip calls the missing one dead, or keys get two winners.",
    ),
    Trade(
        "0.10.0",
        "2 nodes, quick restarts$",
        "python",
        "The second stop begins sooner, while roles are revoked. Two nodes serve no strict call during any restart.",
    ),
    Trade(
        "0.9.0 0.10.0",
        "cut-off for longer than hints last",
        "winners",
        "Calls at the very instant of healing can meet two coordinators. Other cases show that on those releases too.",
    ),
    Trade(
        "0.9.0",
        "5 nodes, restart during cut-off",
        "winners",
        "The key is created at the very instant of healing. Other seeds of this case show that on 0.9.0 too.",
    ),
    Trade(
        "0.9.0",
        "2 nodes, restarts as soon as ready, with disks",
        "redis counts",
        "The two outages no longer run together. Redis writes fail for longer, but no Python call fails any more.",
    ),
    Trade(
        "0.9.0",
        "2 nodes, quick restarts",
        "redis counts",
        "The nodes are down in turn, which takes longer than together, but keeps the keys if no disk does.",
    ),
    Trade(
        "0.9.0",
        "all stop a second",
        "old",
        "Until the last signal it looks like a restart, so the others accept writes that the first to stop lacks.",
    ),
)


def reason_for(cell):
    for trade in TRADES:
        is_named = cell.release in trade.releases.split() and cell.harm in trade.harms.split()
        if is_named and re.search(trade.cases, cell.case):
            return trade.reason
    return None

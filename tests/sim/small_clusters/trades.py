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
        "0.12.0",
        "Acceptors without disks exit in turn, which saves the locks. If the first stays down meanwhile, the refilling"
        " nodes wait for its hints, and are still incomplete when the second has to exit.",
        {"4 nodes, restart of two zones in turn": {"python": 22, "redis": 145, "counts": 32}},
    ),
    Trade(
        "0.12.0",
        "Two owners of some keys return at once. Seeds 5 to 12 give 19 old reads, and as many on 0.12.0.",
        {"5 nodes, joint returns, with disks": {"old": 7}},
    ),
    Trade(
        "first-owner-reads",
        "An owner that is cut off or has just returned answers its zone's reads until it learns that it is lagging.",
        {"5 nodes, crash during cut-off": {"old": 290}, "5 nodes, joint returns, with disks": {"old": 21}},
    ),
    Trade(
        "first-owner-reads",
        "The key is created while two nodes reconnect. Other seeds of these cases show that without local reads too.",
        {
            "3 nodes, crash during restart": {"winners": 1},
            "3 nodes, restart during cut-off, with disks": {"winners": 1},
            "3 nodes, crash during cut-off, with disks": {"winners": 1},
        },
    ),
    Trade(
        "0.11.0",
        "Without disks, the last batch hands its keys over first. On 0.11.0 it stopped at once and lost them.",
        {
            "3 nodes, restart of a canary and then the rest": {"redis": 106, "counts": 27, "locks": 57},
            "4 nodes, restart of two zones in turn": {"redis": 135},
            "6 nodes, restart of the workers of a canary and then the rest": {
                "python": 22,
                "redis": 177,
                "counts": 44,
                "locks": 48,
            },
        },
    ),
    Trade(
        "0.10.0",
        "A warming owner completes a majority only once gossip calls the missing one dead, or keys get two winners.",
        {
            "3 nodes, pause after crash, with disks": {"python": 110, "redis": 555, "counts": 90},
            "3 nodes, cut-off after crash, with disks": {"python": 165, "redis": 990, "counts": 200},
            "3 nodes, crash during cut-off": {"python": 635, "redis": 835, "counts": 200},
            "3 nodes, crash during cut-off, with disks": {"python": 635, "redis": 840, "counts": 200},
            "5 nodes, crash during cut-off": {"python": 220, "redis": 1_180, "counts": 66},
            "3 nodes, restarts beside a dead node": {"python": 100, "redis": 725, "counts": 155},
        },
    ),
    Trade(
        "0.10.0",
        "The second stop begins sooner, while roles are revoked. One node of two or three serves no strict call.",
        {
            "2 nodes, quick restarts": {"python": 24},
            "3 nodes, restart of a canary and then the rest": {"python": 28},
        },
    ),
    Trade(
        "0.10.0",
        "With disks, the last batch stops at once, or a stop of the whole cluster would leave old values on the first.",
        {
            "3 nodes, restart of a canary and then the rest, with disks": {"python": 160},
            "4 nodes, restart of two zones in turn, with disks": {"python": 130},
        },
    ),
    Trade(
        "0.9.0 0.10.0",
        "Calls at the very instant of healing can meet two coordinators. Other cases show that on those releases too.",
        {"5 nodes, cut-off for longer than hints last": {"winners": 1}},
    ),
    Trade(
        "0.9.0",
        "The key is created at the very instant of healing. Other seeds of this case show that on 0.9.0 too.",
        {"5 nodes, restart during cut-off": {"winners": 1}},
    ),
    Trade(
        "0.9.0",
        "The two outages no longer run together. Redis writes fail for longer, but no Python call fails any more.",
        {"2 nodes, restarts as soon as ready, with disks": {"redis": 210, "counts": 53}},
    ),
    Trade(
        "0.9.0",
        "The nodes are down in turn, which takes longer than together, but keeps the keys if no disk does.",
        {
            "2 nodes, quick restarts": {"redis": 210, "counts": 53},
            "2 nodes, quick restarts, with disks": {"redis": 210, "counts": 53},
        },
    ),
    Trade(
        "0.9.0",
        "Until the last signal it looks like a restart, so the others accept writes that the first to stop lacks.",
        {
            "3 nodes, all stop a second apart, with disks": {"old": 280},
            "5 nodes, all stop a second apart, with disks": {"old": 285},
            "3 nodes, all stop a second after one, with disks": {"old": 150},
        },
    ),
)


def reason_for(cell):
    for trade in TRADES:
        ceiling = trade.ceilings.get(cell.case, {}).get(cell.harm)
        if cell.baseline in trade.baselines.split() and ceiling is not None and cell.now <= ceiling:
            return trade.reason
    return None

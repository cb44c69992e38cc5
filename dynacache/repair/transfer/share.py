"""How much of its rate limit a state transfer uses while the node serves clients."""

from dynacache.repair.ports import RepairPort

LEAST_SHARE = 0.05
"""The share that even a saturated node uses, so that every transfer finishes."""

_HALVING_PER_S = 2_000
"""The reads and writes per second at which the share is a half."""


def transfer_share(port: RepairPort) -> float:
    """Return the share of the rate limit to use now."""
    return max(LEAST_SHARE, (1.0 - port.load) / (1.0 + port.operations_per_s / _HALVING_PER_S))

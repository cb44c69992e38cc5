"""How much of its rate limit a state transfer uses while the node serves clients.

It uses the time that the node has to spare. With few requests it goes on whatever the load, because that load is then
other background work, or other processes.
"""

from dynacache.core.repair.load_meter import LoadMeter
from dynacache.core.repair.ports import RepairPort

LEAST_SHARE = 0.05
"""The share that even a saturated node uses, so that every transfer finishes."""

_FULL_LOAD = 0.9
"""The load at which no time is spare. At 1, a transfer would keep whatever it had taken from waiting clients."""

_HALVING_PER_S = 2_000
"""The reads and writes per second at which a node without spare time uses half of the rate."""


def transfer_share(port: RepairPort, meter: LoadMeter) -> float:
    """Return the share of the rate limit to use now."""
    spare_share = 1.0 - meter.load / _FULL_LOAD
    assured_share = 1.0 / (1.0 + port.operations_per_s / _HALVING_PER_S)
    return max(LEAST_SHARE, (1.0 - port.load) * max(spare_share, assured_share))

"""The options of `dynacache demo`."""

from pathlib import Path
from typing import Annotated

import attrs
from cyclopts import Parameter

from dynacache.cli.options import DURATION, SIZE, Flag, check_ranges
from dynacache.common.parsing import parse_size


@Parameter(name="*")
@attrs.frozen
class DemoOptions:
    """The options of `dynacache demo`."""

    nodes: int = 5
    """Number of nodes to start."""
    seconds: Annotated[float, DURATION] = 30.0
    """Duration of the load. A node is killed after one third and restarted after two thirds."""
    scale: Flag = False
    """Add a node and decommission it again, instead of killing one."""
    trace: Path | None = None
    """Replay this trace (one key per line; plain, .gz or .xz), writing each key that misses."""
    rate: float | None = None
    """Total requests per second; 0 for no limit. Default: 1,500, or the rate that replays the trace once, up to 2,000.
    """
    workers: int = 8
    """Number of client threads."""
    keys: int = 10_000
    """Number of distinct keys."""
    zipf: float = 0.99
    """Zipf exponent of key popularity; 0 for uniform."""
    read_share: float = 0.8
    """Fraction of requests that are reads."""
    value_bytes: Annotated[int, SIZE] = 1024
    """Size of each value."""
    memory: str = "256MiB"
    """Memory limit of each node."""
    seed: int = 1
    """Random seed."""
    keep: Flag = False
    """Leave the cluster running afterwards, until `dynacache demo down`."""
    json: Path | None = None
    """Write the results to this file as JSON."""

    def __attrs_post_init__(self) -> None:
        parse_size(self.memory, "--memory")
        check_ranges(
            self, nodes=(3, 64), seconds=(1.0, 86_400.0), rate=(0.0, 1e6), workers=(1, 256), keys=(1, 10_000_000)
        )
        check_ranges(self, zipf=(0.0, 10.0), read_share=(0.0, 1.0), value_bytes=(0, 1024 * 1024))

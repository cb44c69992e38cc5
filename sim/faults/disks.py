"""Disk faults, for runs with data directories. They use their own random streams."""

from typing import Any

from ..options import Options
from ..scenario.draws import Draws
from .draw import node_names, victims_of
from .schedule import Fault

_KINDS = (
    ("power", 3.0),
    ("crash", 2.0),
    ("disk_full", 1.0),
    ("disk_error", 1.0),
    ("disk_slow", 1.0),
    ("disk_damage", 1.0),
)


def draw(options: Options, draws: Draws) -> tuple[Fault, ...]:
    """Return up to four faults."""
    if not (options.fsync and options.fault_kinds and options.faults_per_minute):
        return ()
    faults = []
    for number in range(draws.stream("disk faults").integer(1, 4)):
        stream = draws.stream("disk fault", number)
        kind, span_s = stream.weighted(_KINDS), round(stream.uniform(0.2, 8.0), 3)
        arguments: dict[str, Any] = {"down_s": span_s}
        if kind in ("crash", "disk_damage"):
            arguments["node"] = stream.choice(victims_of(options, draws))
        elif kind != "power":
            arguments = {"node": stream.choice(node_names(options)), "duration_s": span_s}
            arguments |= {"extra_s": stream.choice([0.1, 1.0, 4.0])} if kind == "disk_slow" else {}
        faults.append(Fault(round(stream.uniform(0.0, options.duration_s * 0.9), 3), kind, arguments))
    return tuple(faults)

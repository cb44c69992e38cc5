"""Faults of whole machines and zones, for runs with several workers per machine.

Each is a set of simultaneous faults of single nodes, so a schedule can still be shrunk.
"""

from collections.abc import Iterable
from typing import Final

import attrs

from ..options import Options
from ..scenario.draws import Draws
from ..scenario.machines import workers_beside, zone_of
from .draw import client_names, node_names, victims_of
from .schedule import Fault

_WHOLE_MACHINE_SHARE: Final = 0.7
_OF_MACHINES: Final = frozenset({"pause", "slow", "delay", "crash", "stop", "join", "disk_full", "disk_slow"})
_ZONE_SHARE: Final = 0.4


def widened(options: Options, draws: Draws, faults: Iterable[Fault]) -> list[Fault]:
    """Extend most faults of a node to the other workers of its machine."""
    result = []
    for number, fault in enumerate(faults):
        is_widened = options.workers > 1 and draws.stream("whole machine", number).chance(_WHOLE_MACHINE_SHARE)
        result += _of_machines(options, fault) if is_widened else [fault]
    return result


def _of_machines(options: Options, fault: Fault) -> list[Fault]:
    arguments = fault.arguments
    if fault.kind == "split":
        nodes = [name for name in arguments["side"] if name not in client_names(options)]
        side = sorted({*arguments["side"], *(worker for node in nodes for worker in workers_beside(options, node))})
        return [attrs.evolve(fault, arguments=arguments | {"side": side})]
    if fault.kind in _OF_MACHINES:
        workers = workers_beside(options, arguments["node"])
        return [attrs.evolve(fault, arguments=arguments | {"node": worker}) for worker in workers]
    return [fault]


def outage(options: Options, draws: Draws) -> list[Fault]:
    """Return the loss of a zone, or of a machine that only clients could reach in its last seconds."""
    if options.workers == 1 or not options.fault_kinds:
        return []
    stream = draws.stream("outage")
    victim = victims_of(options, draws)[0]
    at_s = round(stream.uniform(0.5, 0.9) * options.duration_s, 3)
    down_s = round(stream.uniform(1.0, 12.0), 3)
    if options.zones > 1 and stream.chance(_ZONE_SHARE):
        nodes = [node for node in node_names(options) if zone_of(options, node) == zone_of(options, victim)]
        before = []
    else:
        nodes = workers_beside(options, victim)
        cut_s = round(stream.uniform(0.2, 0.5) * options.duration_s, 3)
        before = [Fault(round(at_s - cut_s, 3), "split", {"side": nodes, "duration_s": cut_s + down_s})]
    return before + [Fault(at_s, "crash", {"node": node, "down_s": down_s}) for node in nodes]

"""The machine and zone of each node. Founders fill machines in order, and joiners fill new ones."""

from dynacache.common.placement.identity import location

from ..options import Options


def machine_of(options: Options, node: str) -> int:
    """Return the number of the machine that runs a founder (``n1``) or a joiner (``j1``)."""
    founding_machines = -(-options.nodes // options.workers)
    first = founding_machines if node.startswith("j") else 0
    return first + (int(node[1:]) - 1) // options.workers


def zone_of(options: Options, node: str) -> str:
    """Return a node's zone, which is empty in a cluster without zones."""
    if options.zone_per_node:
        return f"z{node}"
    return f"z{machine_of(options, node) % options.zones}" if options.zones > 1 else ""


def client_zone_of(options: Options, index: int) -> str:
    """Return the zone in which a seed's client reads. Clients take the zones of the founders' machines in turn."""
    return zone_of(options, f"n{index * options.workers % options.nodes + 1}") if options.local_reads else ""


def location_of(options: Options, node: str) -> str:
    """Return the zone field of a node's member entry."""
    machine = f"m{machine_of(options, node)}" if options.workers > 1 else ""
    return location(zone_of(options, node), machine)


def workers_beside(options: Options, node: str) -> list[str]:
    """Return all nodes of a node's machine, including itself."""
    prefix = node[0]
    count = options.joiners if prefix == "j" else options.nodes
    names = (f"{prefix}{number}" for number in range(1, count + 1))
    return [name for name in names if machine_of(options, name) == machine_of(options, node)]

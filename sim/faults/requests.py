"""Faults that users ask for. Each works or is refused, because one that does nothing lets a test pass in vain.

A control, such as a rate of zero or an empty list of nodes, says that it does nothing, and is accepted.

`requested` checks the arguments, and `inject` checks the state of the nodes when the fault begins.

In a ``split``, clients reach both sides unless ``side`` names one. The other clients are then on the other side. If it
names a zone, every client stays with its own zone. The duration of ``leave`` begins when the node has exited. The
cluster accepts a ``remove`` only once it considers the node dead. An argument can have its unit in its name, as in
``duration_s``.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.common.parsing import parse_duration, parse_duration_ms, parse_size
from dynacache.common.placement.table import NOT_IN_RING
from dynacache.core.node import Node

from ..options import Options
from . import values
from .apply import Trouble
from .draw import joiner_names, node_names
from .kinds import ALIASES, KILLING, KINDS, short_name
from .schedule import Fault
from .values import Mistake, unexpected

DEFAULTS: Final = {"duration_s": math.inf, "down_s": math.inf, "within_s": 5.0, "after_s": 5.0, "apart_s": 5.0}
"""A fault lasts until all faults are ended, and a node is dead for a while before its removal."""

_OF_LINKS: Final = frozenset({"partition", "split", "cut", "isolate", "delay", "reset"})
"""These can name clients too."""
_OF_SIDES: Final = frozenset({"partition", "split", "cut"})
"""In these, a zone includes its clients."""
_COMMANDS: Final = frozenset({"drain", "leave", "repair_now"})
_PAUSING: Final = frozenset({"pause", "standstill"})
_YEAR_MS: Final = 365 * 86_400 * 1000
_YEARS_BEHIND_LIMIT: Final = 53
_YEARS_AHEAD_LIMIT: Final = 8_000
"""A timestamp begins in 1970 and has 48 bits of milliseconds."""
_DRIFT_LIMIT_PPM: Final = 10**9


@attrs.frozen
class Cast:
    """The nodes and clients that a fault can name."""

    options: Options
    clients: Sequence[str]
    zones: Mapping[str, Sequence[str]] = attrs.field(factory=dict)
    name_of: Callable[[object], str | None] = lambda _: None
    """Returns the name of a client object."""
    client_zones: Mapping[str, str] = attrs.field(factory=dict)
    """The zones of the clients that have one."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """The founders, and the nodes that may join."""
        return node_names(self.options) + joiner_names(self.options)

    def names(self, kind: str, value: object, key: str) -> list[str]:
        """Return the hosts in an argument of a fault. A zone stands for its nodes, and on a side its clients."""
        valid = [*self.nodes, *self.zones, *(self.clients if kind in _OF_LINKS else ())]
        spellings = {name.lower(): name for name in valid}
        found: list[str] = []
        for item in values.listed(value) or [value]:
            name = spellings.get(item.strip().lower()) if isinstance(item, str) else self.name_of(item)
            if name is None or (kind not in _OF_LINKS and name not in valid):
                raise unexpected(key, item, values.choices(item, valid))
            found += self.zones.get(name, [name])
            if kind in _OF_SIDES:
                found += [client for client, zone in self.client_zones.items() if zone == name]
        return list(dict.fromkeys(found))

    def zones_in(self, value: object) -> list[str]:
        """Return the zones that an argument names."""
        named = {item.strip().lower() for item in values.listed(value) if isinstance(item, str)}
        return [zone for zone in self.zones if zone.lower() in named]


def requested(cast: Cast, at_s: float, kind: str, given: Mapping[str, Any]) -> list[Fault]:
    """Return a fault, or one for each node if ``node`` names several. Raises Mistake."""
    kind = ALIASES.get(kind, kind)
    if kind not in KINDS:
        raise unexpected("kind", kind, values.choices(kind, sorted(KINDS | ALIASES)))
    wanted = KINDS[kind].arguments
    keys = _keys(kind, given)
    arguments: dict[str, Any] = {name: DEFAULTS[name] for name in wanted if name in DEFAULTS}
    arguments |= {name: _read(cast, kind, name, given[key], key) for name, key in keys.items()}
    if missing := [short_name(name) for name in wanted if name not in arguments]:
        raise Mistake(f"expected a value for {' and '.join(missing)}")
    if reason := _why_idle(cast, kind, arguments):
        raise Mistake(reason, keys.get(wanted[0], ""))
    if kind == "split" and cast.client_zones and cast.zones_in(given[keys["side"]]):
        return [Fault(at_s, "partition", _between_zones(cast, **arguments))]
    if "node" in arguments:
        return [Fault(at_s, kind, arguments | {"node": node}) for node in arguments["node"]]
    return [Fault(at_s, kind, arguments)]


def inject(trouble: Trouble, fault: Fault) -> None:
    """Apply a fault now. Raises Mistake if a node is in no state for it."""
    nodes = [] if fault.kind in _OF_LINKS else nodes_of(fault)
    obstacles = [_obstacle(trouble, fault, node) for node in nodes]
    if obstacles and all(obstacles):
        raise Mistake(f"{fault.kind} would do nothing, because {nodes[0]} {obstacles[0]}")
    trouble.apply(fault)
    if fault.kind == "leave" and fault.arguments["node"] not in trouble.gone:
        raise Mistake(f"{fault.arguments['node']} refused to leave the ring")


def nodes_of(fault: Fault) -> list[str]:
    """Return the hosts in a fault's ``node`` or ``nodes``."""
    return [fault.arguments["node"]] if "node" in fault.arguments else list(fault.arguments.get("nodes", ()))


def _between_zones(cast: Cast, side: list[str], duration_s: float) -> dict[str, Any]:
    """When a zone is split off, every client that has a zone stays with it."""
    rest = [name for name in (*cast.nodes, *cast.client_zones) if name not in side]
    return {"sides": [side, rest], "duration_s": duration_s}


def _keys(kind: str, given: Mapping[str, Any]) -> dict[str, str]:
    """Return the key under which each argument was given. The kind's own name stands for its first argument."""
    wanted = KINDS[kind].arguments
    short = {short_name(name): name for name in wanted}
    spellings = short | {name: name for name in wanted} | {kind: wanted[0]}
    spellings |= {alias: wanted[0] for alias, meant in ALIASES.items() if meant == kind}
    if "down_s" in wanted:
        spellings["duration_s"] = "down_s"
    keys: dict[str, str] = {}
    for key in given:
        if key not in spellings:
            raise Mistake(f"unknown argument {key!r:.80}, expected {values.choices(key, short)}", key)
        if (earlier := keys.setdefault(spellings[key], key)) != key:
            raise Mistake(f"got both {earlier} and {key}, expected one of them", key)
    return keys


def _read(cast: Cast, kind: str, name: str, value: object, key: str) -> Any:
    match name:
        case "nodes" | "side" | "sources" | "targets" if kind != "wipe" and _is_empty(value):
            return []
        case "node" | "nodes" | "side" | "sources" | "targets":
            return cast.names(kind, value, key)
        case "first" | "second":
            host, *others = cast.names(kind, value, key)
            if others:
                raise unexpected(key, value, "one node or client")
            return host
        case "sides":
            return _sides(cast, value, key)
        case "rate":
            return values.share(value, key)
        case "limit_bytes":
            size = int(value) if isinstance(value, float) and math.isfinite(value) else value
            return values.parsed(parse_size, size, key)
        case "parts_per_million":
            return values.number(value, key, -_DRIFT_LIMIT_PPM, _DRIFT_LIMIT_PPM)
        case "offset_ms":
            return _offset_ms(value, key)
    return values.duration(value, key)


def _is_empty(value: object) -> bool:
    return isinstance(value, list | tuple | set | frozenset) and not value


def _offset_ms(value: object, key: str) -> int:
    """Read a duration with a sign. A bare number is seconds, unless the key says milliseconds."""
    is_negative = isinstance(value, str) and value.strip().startswith("-")
    size = value.strip().removeprefix("-").removeprefix("+") if isinstance(value, str) else value
    offset_ms = values.parsed(parse_duration, size, key) * 1000
    if key.endswith("_ms"):
        offset_ms = size if isinstance(size, float) else values.parsed(parse_duration_ms, size, key)
    if is_negative:
        offset_ms = -offset_ms
    if not -_YEARS_BEHIND_LIMIT <= offset_ms / _YEAR_MS <= _YEARS_AHEAD_LIMIT:
        raise unexpected(key, value, f"at most {_YEARS_BEHIND_LIMIT} years behind, or {_YEARS_AHEAD_LIMIT:,} ahead")
    return round(offset_ms)


def _sides(cast: Cast, value: object, key: str) -> list[list[str]]:
    is_nested = isinstance(value, tuple) or (isinstance(value, list) and any(isinstance(side, list) for side in value))
    if not is_nested or len(values.listed(value)) < 2:
        raise unexpected(key, value, 'two or more sides, such as [["n1"], ["n2", "n3"]]')
    sides = [cast.names("partition", side, key) for side in values.listed(value)]
    named = [cast.names("isolate", side, key) for side in values.listed(value)]  # without the clients of zones
    moved = {name for side in named for name in side}
    sides = [
        [name for name in side if name in own or name not in moved] for side, own in zip(sides, named, strict=True)
    ]
    everyone = [name for side in sides for name in side]
    if twice := [name for name in everyone if everyone.count(name) > 1]:
        raise Mistake(f"{twice[0]} is on two sides, expected each name on one", key)
    return sides


def _why_idle(cast: Cast, kind: str, arguments: Mapping[str, Any]) -> str:
    """Return why valid arguments still have no effect on this cluster, or nothing."""
    options = cast.options
    if kind.startswith("disk_") and not options.fsync:
        return 'the nodes have no disks; set fsync to "always", "everysec" or "no"'
    if kind == "upgrade" and not options.first_version:
        return "the nodes already have the newest protocol version; only the fixture's first_version changes that"
    if kind == "remove" and arguments["after_s"] >= arguments["down_s"]:
        return "the node would return before its removal; expected a longer duration"
    if [] in arguments.values():
        return ""
    links = _links(cast, kind, arguments)
    if links is not None and not any(one != other and {one, other} & set(cast.nodes) for one, other in links):
        return "this separates no node from another node or a client"
    return ""


def _links(cast: Cast, kind: str, arguments: Mapping[str, Any]) -> list[tuple[str, str]] | None:
    match kind:
        case "cut":
            here, there = arguments["sources"], arguments["targets"]
        case "reset":
            here, there = [arguments["first"]], [arguments["second"]]
        case "partition":
            here = there = [name for side in arguments["sides"] for name in side]
        case "blackout":
            here = there = cast.nodes
        case "split":
            here = arguments["side"]
            clients = cast.clients if set(here) - set(cast.nodes) else ()
            there = [name for name in (*cast.nodes, *clients) if name not in here]
        case _:
            return None
    return [(one, other) for one in here for other in there]


def _obstacle(trouble: Trouble, fault: Fault, node: str) -> str:
    kind = fault.kind
    machine = trouble.machines[node]
    process = machine.process
    size_bytes = machine.config.storage.limit_bytes
    needs_node = kind in _COMMANDS or kind == "memory"
    obstacles = {
        "is not running": process is None and (needs_node or kind in KILLING or kind in _PAUSING),
        "is still starting": needs_node and machine.node is None,
        "is stopping": process is not None and process.is_asked_to_stop and (kind in _COMMANDS or kind == "stop"),
        "is paused": machine.paused and (kind in _COMMANDS or kind in _PAUSING),
        "is leaving": kind == "leave" and node in trouble.gone,
        "is already running; the option joiners adds the new nodes j1, j2 and so on": (
            kind == "join" and process is not None and node not in trouble.gone and not _is_outside(machine.node)
        ),
        f"has a store of only {size_bytes:,} bytes; expected a limit below that": (
            kind == "memory"
            and fault.arguments["limit_bytes"] > size_bytes
            and not _is_limited(machine.node, size_bytes)
        ),
        "is already upgraded": kind == "upgrade" and node not in trouble.releases.old,
        "already has a slow disk": kind == "disk_slow" and machine.disk_extra_s > 0,
        "already has a full disk": kind == "disk_full" and machine.disk is not None and machine.disk.is_full,
        "already has a failing disk": kind == "disk_error" and machine.disk is not None and machine.disk.fails_syncs,
    }
    return next((text for text, applies in obstacles.items() if applies), "")


def _is_outside(node: Node | None) -> bool:
    entry = None if node is None else node.members.table.entries.get(node.node_id)
    return entry is not None and entry.state in NOT_IN_RING


def _is_limited(node: Node | None, size_bytes: int) -> bool:
    return node is not None and node.engine.store.ceiling.wanted_bytes < size_bytes

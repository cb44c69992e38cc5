"""Checks the document of a scenario file, and makes a `Scenario` of it."""

import math
import re
import string
from collections.abc import Collection, Mapping
from typing import Any, Final

import attrs

from dynacache.cluster.placement.partitions import DEFAULT_PARTITION_COUNT
from dynacache.parsing import parse_bool, parse_level, parse_size

from ..faults import values
from ..faults.kinds import KINDS
from ..faults.requests import Cast, requested
from ..faults.schedule import Fault
from ..faults.values import Mistake, unexpected
from ..faults.wording import seconds
from ..options import Options
from .counts import Totals
from .places import Source, plain_key
from .scenario import Bound, Event, Load, Scenario

SETTINGS: Final[Mapping[str, Any]] = {
    "nodes": 3,
    "zones": None,
    "replication_factor": None,
    "joiners": 0,
    "fsync": None,
    "latency": "0.5ms",
    "duration": "60s",
    "clients": ["a", "b"],
    "write_level": "quorum",
    "read_level": "one",
    "timeout": "5s",
}
LOAD: Final[Mapping[str, Any]] = {"rate": 20, "reads": 0.5, "keys": 20, "shared": True, "value_size": 32}

_NODES_LIMIT: Final = 32
_JOINERS_LIMIT: Final = 8
_CLIENTS_LIMIT: Final = 26
_FAULTS_LIMIT: Final = 100
_DURATION_LIMIT_S: Final = 3_600
_KEYS_LIMIT: Final = 10_000
_CALLS_LIMIT: Final = 100_000
_WAITING_LIMIT: Final = 2_000
"""Each call that waits is a thread."""
_WRITTEN_LIMIT_BYTES: Final = 32 * 1024 * 1024
"""The history keeps every version, and no store should have to evict."""
_VALUE_LIMIT_BYTES: Final = 64 * 1024
_FSYNC: Final = ("always", "everysec", "no")


def scenario_of(source: Source, document: Mapping[str, Any]) -> Scenario:
    """Return the scenario of a file. Raises InvalidOption with the place of the first mistake."""
    with source.within(""):
        if not document:
            raise Mistake("the file has no settings; `dynacache sim example split-brain` prints one to start from")
        given = {**SETTINGS, **_table(document, "", [*SETTINGS, "load", "fault", "expect"])}
        cluster = _cluster(given)
        tables = given.get("fault", [])
        tables = tables if isinstance(tables, list) else [tables]
        if len(tables) > _FAULTS_LIMIT:
            raise Mistake(f"got {len(tables)} faults, expected at most {_FAULTS_LIMIT}", "fault")
    with source.within("zones"):
        zones = _zones(given["zones"], cluster)
    with source.within("load"):
        load = _load({**LOAD, **_table(given.get("load", {}), "load", LOAD)})
    with source.within(""):
        scenario = Scenario(
            name=source.name,
            cluster=cluster,
            zones=zones,
            duration_s=values.duration(given["duration"], "duration", 1, _DURATION_LIMIT_S),
            clients=_clients(given["clients"], zones),
            write_level=values.parsed(parse_level, given["write_level"], "write_level"),
            read_level=values.parsed(parse_level, given["read_level"], "read_level"),
            timeout_s=values.duration(given["timeout"], "timeout", 0.01, 60),
            load=load,
        )
    with source.within("load"):
        _check_size(scenario)
    events = []
    for index, table in enumerate(tables):
        with source.within("fault", index):
            events.append(_event(scenario, _table(table, "fault"), source.place("fault", index)))
    with source.within("expect"):
        bounds = _table(given.get("expect", {}), "expect", Totals._fields)
        expected = {name: _bound(value, name) for name, value in bounds.items()}
    return attrs.evolve(scenario, events=tuple(sorted(events, key=lambda event: event.begin_s)), expected=expected)


def _table(value: object, name: str, valid: Collection[str] | None = None) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise unexpected(name, value, "a table" + (f" with {', '.join(valid)}" if valid else ""))
    table = {}
    for written, item in value.items():
        key = plain_key(written)
        if key in table:
            raise Mistake(f"{key!r:.80} is given twice", key)
        if valid is not None and key not in valid:
            home = "; it belongs under [load]" if key in LOAD else "; it belongs at the top" if key in SETTINGS else ""
            raise Mistake(f"unknown setting {written!r:.80}, expected {values.choices(key, valid)}{home}", key)
        table[key] = item
    return table


def _cluster(given: Mapping[str, Any]) -> Options:
    nodes = values.whole(given["nodes"], "nodes", 1, _NODES_LIMIT)
    factor = min(3, nodes) if given["replication_factor"] is None else given["replication_factor"]
    latency_s = values.duration(given["latency"], "latency", 0, 0.1)
    fsync = "" if given["fsync"] is None else str(given["fsync"]).strip().lower()
    if fsync and fsync not in _FSYNC:
        raise unexpected("fsync", given["fsync"], values.choices(fsync, _FSYNC))
    return Options(
        nodes=nodes,
        joiners=values.whole(given["joiners"], "joiners", 0, _JOINERS_LIMIT),
        replication_factor=values.whole(factor, "replication_factor", 1, min(nodes, 9)),
        partition_count=DEFAULT_PARTITION_COUNT,
        clients=0,
        fsync=fsync,
        delay_minimum_s=0.8 * latency_s,
        delay_mean_s=0.2 * latency_s,
    )


def _zones(value: object, cluster: Options) -> dict[str, list[str]]:
    """Read a number of zones, their names, or a table of their nodes."""
    if value is None:
        return {}
    cast = Cast(cluster, ())
    if not isinstance(value, dict):
        names = _names(value, "zones", [f"z{number}" for number in range(1, cluster.nodes + 1)])
        return {name: list(cast.nodes[index :: len(names)]) for index, name in enumerate(names)}
    _names(list(value), "zones", list(cast.nodes))
    zones = {name: cast.names("zones", nodes, plain_key(name)) for name, nodes in value.items()}
    for node in cast.nodes:
        if (count := sum(node in nodes for nodes in zones.values())) != 1:
            raise Mistake(f"{node} is in {count} zones, expected one")
    return zones


def _clients(value: object, zones: Collection[str]) -> tuple[str, ...]:
    names = _names(value, "clients", list(string.ascii_lowercase[:_CLIENTS_LIMIT]))
    for name in names:
        if name.lower() in map(str.lower, zones):
            raise unexpected("clients", name, "a name that no zone has")
    return tuple(names)


def _names(value: object, key: str, defaults: list[str]) -> list[str]:
    """Read a list of new names, or how many of the default names to use."""
    if not isinstance(value, str | list) or str(value).strip().isdecimal():
        return defaults[: values.whole(value, key, 1, len(defaults))]
    names = [str(name).strip() for name in values.listed(value)]
    if not 1 <= len(names) <= len(defaults) or len({name.lower() for name in names}) < len(names):
        raise unexpected(key, value, f"1 to {len(defaults)} different names")
    for name in names:
        if not re.fullmatch(r"(?i)(?![nj]\d+$)\w[\w .-]{0,23}", name):
            raise unexpected(key, name, "a name of up to 24 letters, digits and hyphens that is not a node's")
    return names


def _load(given: Mapping[str, Any]) -> Load:
    value_size = values.parsed(parse_size, given["value_size"], "value_size")
    return Load(
        rate=values.number(given["rate"], "rate", 1, 1_000),
        reads=values.share(given["reads"], "reads"),
        keys=values.whole(given["keys"], "keys", 1, _KEYS_LIMIT),
        shared=values.parsed(parse_bool, given["shared"], "shared"),
        value_size=values.whole(value_size, "value_size", 8, _VALUE_LIMIT_BYTES),
    )


def _check_size(scenario: Scenario) -> None:
    load = scenario.load
    rate = len(scenario.clients) * load.rate
    calls = rate * scenario.duration_s
    keys = len(scenario.keys)
    written_bytes = (calls * (1 - load.reads) + keys) * load.value_size
    for key, what, amount, limit in (
        ("rate", "calls (clients × rate × duration)", calls, _CALLS_LIMIT),
        ("rate", "calls that can wait at once (clients × rate × timeout)", rate * scenario.timeout_s, _WAITING_LIMIT),
        ("keys", "keys (clients × keys)", keys, _KEYS_LIMIT),
        ("value_size", "written bytes (writes × value_size)", written_bytes, _WRITTEN_LIMIT_BYTES),
    ):
        if amount > limit:
            raise Mistake(f"the scenario has {amount:,.0f} {what}, expected at most {limit:,}", key)


def _event(scenario: Scenario, table: dict[str, Any], place: str) -> Event:
    kind = _take_kind(table)
    if "at" not in table:
        raise Mistake('expected the time at which the fault begins, such as at = "10s"')
    at = table.pop("at")
    begin_s = values.duration(at, "at")
    if begin_s >= scenario.duration_s:
        raise unexpected("at", at, f"a time before the scenario ends at {seconds(scenario.duration_s)}")
    faults = requested(Cast(scenario.cluster, scenario.clients, scenario.zones), begin_s, kind, table)
    end_s = round(begin_s + _length_s(faults[0]), 9)
    if scenario.duration_s < end_s < math.inf:
        text = f"the fault ends at {seconds(end_s)}, after the scenario's duration of {seconds(scenario.duration_s)}"
        raise Mistake(text, "duration")
    return Event(begin_s, min(end_s, scenario.duration_s), tuple(map(_on_time, faults)), place)


def _take_kind(table: dict[str, Any]) -> str:
    """Read ``kind = "crash"``, ``crash = "n1"`` or ``blackout = true``, and leave only the arguments."""
    if "kind" in table:
        return plain_key(str(table.pop("kind")))
    kinds = [key for key in table if key in KINDS]
    if len(kinds) > 1:
        raise Mistake(f"got both {kinds[0]} and {kinds[1]}, expected a [[fault]] table for each", kinds[1])
    if not kinds:
        key = next((key for key in table if key not in ("at", "duration")), "")
        problem = f"unknown fault {key!r:.80}" if key else "the fault has no kind"
        raise Mistake(f"{problem}, expected {values.choices(key, sorted(KINDS))}", key)
    if table[kinds[0]] is True:
        del table[kinds[0]]
    return kinds[0]


def _length_s(fault: Fault) -> float:
    arguments = fault.arguments
    last_begins_s = arguments["apart_s"] * (len(arguments["nodes"]) - 1) if fault.kind == "wipe" else 0.0
    return float(last_begins_s + arguments.get(KINDS[fault.kind].length or "", 0.0))


def _on_time(fault: Fault) -> Fault:
    """In a file, the duration of a stop includes the time that the node may take to exit."""
    if fault.kind != "stop":
        return fault
    length_s = fault.arguments["down_s"]
    within_s = min(fault.arguments["within_s"], length_s)
    return attrs.evolve(fault, arguments=fault.arguments | {"within_s": within_s, "down_s": length_s - within_s})


def _bound(value: object, name: str) -> Bound:
    """Read a maximum, or a table with ``min`` and ``max``."""
    given = value if isinstance(value, dict) else {"max": value}
    if not given or given.keys() - {"min", "max"}:
        raise unexpected(name, value, "a maximum, or a range such as { min = 1, max = 10 }")
    limits = {side: values.whole(limit, name, 0, 10**9) for side, limit in given.items()}
    bound = Bound(limits.get("min", 0), limits.get("max", math.inf))
    if bound.least > bound.most:
        raise unexpected(name, value, "min to be at most max")
    return bound

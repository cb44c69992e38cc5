"""Checks the document of a scenario file, and makes a `Scenario` of it."""

import math
from collections.abc import Collection, Mapping
from typing import Any, Final

import attrs

from dynacache.common.parsing import parse_bool, parse_level, parse_size
from dynacache.common.placement.partitions import DEFAULT_PARTITION_COUNT

from ..faults import values
from ..faults.kinds import ALIASES, KINDS
from ..faults.requests import Cast, requested
from ..faults.schedule import Fault
from ..faults.values import Mistake, plain_key, unexpected
from ..faults.wording import effect_of, seconds
from ..hosting.settings import ClientSettings, clients_of, delays_of, fsync_of, zone_latency_s_of, zones_of
from ..options import Options
from .expectations import needs_success, read_bounds
from .load import Kind, Load
from .places import Source
from .scenario import Event, Scenario

SETTINGS: Final[Mapping[str, Any]] = {
    "nodes": 3,
    "zones": None,
    "replication_factor": None,
    "joiners": 0,
    "fsync": None,
    "latency": "0.5ms",
    "zone_latency": None,
    "local_reads": False,
    "duration": "60s",
    "clients": ["a", "b"],
    "write_level": "quorum",
    "read_level": "one",
    "timeout": "5s",
}
LOAD: Final[Mapping[str, Any]] = {
    "rate": 20,
    "mix": None,
    "reads": None,
    "ttl": None,
    "keys": 20,
    "shared": True,
    "carts": False,
    "value_size": 32,
    "query_time": "50ms",
    "hold_time": "100ms",
}

_HOMES: Final[Mapping[str, str]] = {
    **dict.fromkeys(SETTINGS, "at the top"),
    **dict.fromkeys(LOAD, "under [load]"),
    **dict.fromkeys(map(str, Kind), "under [load.mix]"),
}
_COMPARE: Final = "compare"
_NODES_LIMIT: Final = 32
_JOINERS_LIMIT: Final = 8
_FAULTS_LIMIT: Final = 100
_DURATION_LIMIT_S: Final = 3_600
_KEYS_LIMIT: Final = 10_000
_CALLS_LIMIT: Final = 100_000
_WAITING_LIMIT: Final = 2_000
"""Each call that waits is a thread."""
_WRITTEN_LIMIT_BYTES: Final = 32 * 1024 * 1024
"""The history keeps every version, and no store should have to evict."""
_VALUE_LIMIT_BYTES: Final = 64 * 1024
_TTL_LIMIT_S: Final = 365 * 86_400
_WORK_LIMIT_S: Final = 60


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
        zones = zones_of(given["zones"], cluster)
    with source.within("clients"):
        clients = clients_of(given["clients"], zones)
    with source.within("load"):
        load = _load({**LOAD, **_table(given.get("load", {}), "load", LOAD)})
    with source.within(""):
        scenario = Scenario(
            name=source.name,
            cluster=attrs.evolve(cluster, local_reads=_has_local_reads(given["local_reads"], clients)),
            zones=zones,
            zone_latency_s=zone_latency_s_of(given["zone_latency"], cluster, zones),
            duration_s=values.duration(given["duration"], "duration", 1, _DURATION_LIMIT_S),
            clients=clients,
            write_level=values.parsed(parse_level, given["write_level"], "write_level"),
            read_level=values.parsed(parse_level, given["read_level"], "read_level"),
            timeout_s=values.duration(given["timeout"], "timeout", 0.01, 60),
            load=load,
            compares_local_reads=_is_comparison(given["local_reads"]),
        )
    with source.within("load"):
        _check_size(scenario)
    events = []
    for index, table in enumerate(tables):
        with source.within("fault", index):
            events.append(_event(scenario, _table(table, "fault"), source.place("fault", index)))
    with source.within("expect"):
        expected = read_bounds(given.get("expect", {}), load)
    events.sort(key=lambda event: event.begin_s)
    return attrs.evolve(scenario, events=tuple(events), expected=expected, needs_success=needs_success(expected))


def _table(value: object, name: str, valid: Collection[str] | None = None) -> dict[str, Any]:
    return values.table(value, name, valid, _HOMES)


def _cluster(given: Mapping[str, Any]) -> Options:
    nodes = values.whole(given["nodes"], "nodes", 1, _NODES_LIMIT)
    factor = min(3, nodes) if given["replication_factor"] is None else given["replication_factor"]
    return Options(
        nodes=nodes,
        joiners=values.whole(given["joiners"], "joiners", 0, _JOINERS_LIMIT),
        replication_factor=values.whole(factor, "replication_factor", 1, min(nodes, 9)),
        partition_count=DEFAULT_PARTITION_COUNT,
        clients=0,
        fsync=fsync_of(given["fsync"]),
        **delays_of(given["latency"]),
    )


def _is_comparison(local_reads: object) -> bool:
    return isinstance(local_reads, str) and local_reads.strip().lower() == _COMPARE


def _has_local_reads(value: object, clients: Mapping[str, ClientSettings]) -> bool:
    try:
        is_on = _is_comparison(value) or values.parsed(parse_bool, value, "local_reads")
    except Mistake:
        raise unexpected("local_reads", value, f'true, false or "{_COMPARE}"') from None
    if is_on and not any(own.zone for own in clients.values()):
        example = 'web = { zone = "east" }'
        raise Mistake(f"local_reads needs a client in a zone, such as {example} under [clients]", "local_reads")
    return is_on


def _load(given: Mapping[str, Any]) -> Load:
    value_size = values.parsed(parse_size, given["value_size"], "value_size")
    mix = _mix(given)
    if Kind.TOUCH in mix and given["ttl"] is None:
        raise Mistake('touch has no TTL to renew, expected one under [load], such as ttl = "30s"', "mix.touch")
    return Load(
        rate=values.number(given["rate"], "rate", 1, 1_000),
        mix=mix,
        keys=values.whole(given["keys"], "keys", 1, _KEYS_LIMIT),
        shared=values.parsed(parse_bool, given["shared"], "shared"),
        value_size=values.whole(value_size, "value_size", 8, _VALUE_LIMIT_BYTES),
        ttl_s=None if given["ttl"] is None else values.duration(given["ttl"], "ttl", 0.01, _TTL_LIMIT_S),
        query_time_s=values.duration(given["query_time"], "query_time", 0.001, _WORK_LIMIT_S),
        hold_time_s=values.duration(given["hold_time"], "hold_time", 0.001, _WORK_LIMIT_S),
        carts=values.parsed(parse_bool, given["carts"], "carts"),
    )


def _mix(given: Mapping[str, Any]) -> dict[Kind, float]:
    """Read the weight of each kind of call, or else the share of gets among gets and sets."""
    if given["mix"] is None:
        reads = 0.5 if given["reads"] is None else values.share(given["reads"], "reads")
        weights = {Kind.GET: reads, Kind.SET: 1 - reads}
    elif given["reads"] is not None:
        raise Mistake("got both reads and mix, expected one of them", "reads")
    else:
        weights = _weights(given["mix"])
    return {kind: weight / sum(weights.values()) for kind, weight in weights.items() if weight}


def _weights(value: object) -> dict[Kind, float]:
    try:
        table = _table(value, "mix", [kind.value for kind in Kind])
        has_percentages = any(str(each).strip().endswith("%") for each in table.values())
        weights = {kind: _weight(table.get(kind, 0), kind.value, has_percentages) for kind in Kind}
    except Mistake as mistake:
        raise Mistake(str(mistake), f"mix.{mistake.key}") from None
    total = sum(weights.values())
    if not total:
        raise Mistake("the mix has no calls, expected weights such as { get = 8, set = 2 }", "mix")
    if has_percentages and not math.isclose(total, 1, abs_tol=0.011):
        raise Mistake(f"the mix adds up to {total * 100:g}%, expected 100%", "mix")
    return weights


def _weight(value: object, key: str, is_share: bool) -> float:
    return values.share(value, key) if is_share else values.number(value, key, 0, 1_000_000)


def _check_size(scenario: Scenario) -> None:
    load = scenario.load
    rate = len(scenario.clients) * load.rate
    calls = rate * scenario.duration_s
    keys = len(scenario.keys)
    written_bytes = (calls * load.storing_share + keys) * load.value_size
    waiting = rate * (scenario.timeout_s + load.longest_work_s)
    wait = "(timeout + query_time or hold_time)" if load.longest_work_s else "timeout"
    for key, what, amount, limit in (
        ("rate", "calls (clients × rate × duration)", calls, _CALLS_LIMIT),
        ("rate", f"calls that can wait at once (clients × rate × {wait})", waiting, _WAITING_LIMIT),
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
    client_zones = {name: own.zone for name, own in scenario.clients.items() if own.zone}
    cast = Cast(scenario.cluster, list(scenario.clients), scenario.zones, client_zones=client_zones)
    faults = requested(cast, begin_s, kind, table)
    end_s = round(begin_s + _length_s(faults[0]), 9)
    if scenario.duration_s < end_s < math.inf:
        text = f"the fault ends at {seconds(end_s)}, after the scenario's duration of {seconds(scenario.duration_s)}"
        raise Mistake(text, "duration")
    on_time = tuple(map(_on_time, faults))
    effect = effect_of(on_time[0], _targets(cast, faults, table.get(kind, table.get("node"))))
    return Event(begin_s, min(end_s, scenario.duration_s), on_time, place, effect)


def _targets(cast: Cast, faults: list[Fault], given: object) -> str:
    """Name the nodes of a table's faults together, by their zones if the file does."""
    nodes = [fault.arguments["node"] for fault in faults if "node" in fault.arguments]
    zones = cast.zones_in(given) if nodes else []
    others = [node for node in nodes if not any(node in cast.zones[zone] for zone in zones)]
    names = ", ".join([*(f"zone {zone} ({', '.join(cast.zones[zone])})" for zone in zones), *others])
    return f"each of {names}" if len(zones) + len(others) > 1 else names


def _take_kind(table: dict[str, Any]) -> str:
    """Read ``kind = "crash"``, ``crash = "n1"`` or ``blackout = true``, and leave only the arguments."""
    if "kind" in table:
        return plain_key(str(table.pop("kind")))
    kinds = [key for key in table if key in KINDS or key in ALIASES]
    if len(kinds) > 1:
        raise Mistake(f"got both {kinds[0]} and {kinds[1]}, expected a [[fault]] table for each", kinds[1])
    if not kinds:
        key = next((key for key in table if key not in ("at", "duration")), "")
        problem = f"unknown fault {key!r:.80}" if key else "the fault has no kind"
        raise Mistake(f"{problem}, expected {values.choices(key, sorted(KINDS | ALIASES))}", key)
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

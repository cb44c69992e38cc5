"""``bench --exchange`` and ``--rest``: the traffic and CPU time of anti-entropy between two replicas.

Two data sizes show that traffic grows with the number of differences, not with the number of entries.
"""

import attrs

from dynacache.bench.repair.replica_pair import ReplicaPair
from dynacache.config import RepairConfig

__all__ = [
    "ExchangeCase",
    "RestCase",
    "eviction_case",
    "exchange_case",
    "exchange_cases",
    "expiry_case",
    "filled",
    "rest_cases",
]

_VALUE_BYTES = 64
_BUDGET_BYTES = 600
"""Memory limit granted for each entry, so that nothing is evicted."""
_WATCHED_S = 300.0
_EQUAL_TIMEOUT_S = 3600.0
_FILLED_TIMEOUT_S = 60.0
_DIFFERENCES = (0, 1, 1000)
_EVICTION_LIMIT_BYTES = 32 * 1024 * 1024
_EVICTION_ENTRIES = 150_000
_EXPIRING = 100_000
_EXPIRY_TTL_MS = 30_000
_REPAIR = RepairConfig(repair_bytes_per_s=1 << 30)
_EAGER = RepairConfig(exchange_interval_s=1.0, confirm_s=0.5)


@attrs.frozen
class ExchangeCase:
    """One stretch of exchanges."""

    entries: int
    differences: int
    exchanges: int
    pairs: int
    """Questions with their answers."""
    message_bytes: int
    record_bytes: int
    cpu_ms: float
    virtual_s: float


@attrs.frozen
class RestCase:
    """What repair did in a stretch of virtual time."""

    name: str
    entries: int
    minutes: int
    records_by_minute: tuple[int, ...]
    """Records and ghosts that travelled because of a difference."""
    bytes_by_minute: tuple[int, ...]
    differing_leaves_by_minute: tuple[int, ...]


def filled(entries: int, limit_bytes: int = 0, repair: RepairConfig = _REPAIR) -> ReplicaPair:
    """Two replicas of the same entries that have found each other equal, as far as memory allows."""
    pair = ReplicaPair(limit_bytes or (64 << 20) + entries * _BUDGET_BYTES, repair)
    for number in range(entries):
        pair.write_both(b"key:%010d" % number, b"%0*d" % (_VALUE_BYTES, number))
    pair.settle()
    began_s = pair.now_s
    while not pair.total("exchanges_equal") and pair.now_s - began_s < _FILLED_TIMEOUT_S:
        pair.run(5)
    pair.run(30)
    return pair


def exchange_case(pair: ReplicaPair, entries: int, differences: int) -> ExchangeCase:
    """Make one replica miss some writes and measure until they converge; without any, for five minutes."""
    first = pair.replicas[0]
    for number in range(differences):
        first.write(b"key:%010d" % (number * 7919 % entries), b"%0*d" % (_VALUE_BYTES, int(pair.now_s)))
    pair.forget()
    exchanges, began_s = pair.total("exchanges"), pair.now_s
    if differences:
        while not pair.equal():
            pair.run(1.0)
            if pair.now_s - began_s > _EQUAL_TIMEOUT_S:
                raise RuntimeError(f"{differences} differences are not repaired after {_EQUAL_TIMEOUT_S:g} s")
    else:
        pair.run(_WATCHED_S)
    return ExchangeCase(
        entries=entries,
        differences=differences,
        exchanges=pair.total("exchanges") - exchanges,
        pairs=sum(pair.messages.values()) // 2,
        message_bytes=pair.message_bytes - pair.record_bytes,
        record_bytes=pair.record_bytes,
        cpu_ms=round(pair.cpu_s * 1000, 3),
        virtual_s=round(pair.now_s - began_s, 1),
    )


def eviction_case(entries: int, limit_bytes: int, minutes: int) -> RestCase:
    """Fill both beyond their memory in different order of use, then leave them alone."""
    pair = filled(entries, limit_bytes, RepairConfig())
    first, second = pair.replicas
    for number in range(0, entries, 3):
        key = b"key:%010d" % number
        owner = first if number % 2 else second
        partition, record = owner.write(key, b"%0*d" % (_VALUE_BYTES, 1))
        if number % 9:
            other = second if owner is first else first
            other.take(partition, key, record)
    return _watched(pair, "full memory, each evicts something else", entries, minutes)


def expiry_case(entries: int) -> RestCase:
    """Let entries end in one second, compared every second meanwhile, with clocks that differ."""
    pair = ReplicaPair((64 << 20) + entries * _BUDGET_BYTES, _EAGER)
    for number in range(entries):
        pair.write_both(b"key:%010d" % number, b"%0*d" % (_VALUE_BYTES, number), _EXPIRY_TTL_MS)
    found = _watched(pair, "entries that expire in one second", entries, 1)
    if any(replica.engine.statistics().entries for replica in pair.replicas):
        raise RuntimeError("entries outlived their expiry")
    return found


def _watched(pair: ReplicaPair, name: str, entries: int, minutes: int) -> RestCase:
    records, sizes, leaves = [], [], []
    for _ in range(minutes):
        pair.forget()
        before = _moved(pair), pair.total("leaves_differing")
        pair.run(60.0)
        records.append(_moved(pair) - before[0])
        leaves.append(pair.total("leaves_differing") - before[1])
        sizes.append(pair.message_bytes)
    return RestCase(name, entries, minutes, tuple(records), tuple(sizes), tuple(leaves))


def _moved(pair: ReplicaPair) -> int:
    return pair.total("records_sent") + pair.total("witnessed")


def exchange_cases(entries: int) -> list[ExchangeCase]:
    """Measure 0, 1 and 1,000 differences, at a tenth of the size and at the full size."""
    cases = []
    for count in (max(1000, entries // 10), entries):
        pair = filled(count)
        cases += [exchange_case(pair, count, differences) for differences in _DIFFERENCES]
    return cases


def rest_cases() -> list[RestCase]:
    """Measure replicas that evict, and replicas whose entries expire at once."""
    return [eviction_case(_EVICTION_ENTRIES, _EVICTION_LIMIT_BYTES, 30), expiry_case(_EXPIRING)]

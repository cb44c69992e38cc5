"""``bench --hit-ratio``: replay traces through the eviction policies, exact LRU, Belady's optimum and other libraries.

Each cache holds 1, 5, 10 or 25 % of the trace's distinct keys, or of their bytes if the trace has sizes. By bytes,
Belady's rule is only close to optimal. The engine is limited by entry count rather than memory, so that overheads do
not affect the comparison. It gets 27 ghosts per 100 entries, as the default share allows for 270-byte entries.
"""

import heapq
import importlib
import importlib.util
import math
import random
import statistics
import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

import attrs

from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import Record, log, table, with_errors
from dynacache.cli.bench.store import START_MS, Store
from dynacache.cli.harness.traces import MalformedTrace, read_sized_trace
from dynacache.cli.output import Result
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.config.storage import StorageSettings
from dynacache.core.storage.changes import departures
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES, GHOST_SHARD_BYTES
from dynacache.errors import InvalidOption

POLICIES = ("s3fifo", "lru", "lfu", "ttl", "random")
Request = tuple[bytes, int]
"""A key, and its size in the unit of the capacity: 1, or bytes."""
_Play = Callable[[Sequence[Request], int], int]
"""Replays requests through a cache of some capacity, and returns the hits."""

_SHARES = (0.01, 0.05, 0.1, 0.25)
_LRU_POINTS = 1.0
_BEST_POINTS = 2.0
_PARTITIONS = 16
_LIMIT_BYTES = 256 << 20
_GHOSTS_PER_ENTRY = 0.27
_VALUES_BYTES = 32 << 20


def measure_hit_ratio(
    options: BenchOptions, shares: Sequence[float] = _SHARES, names: Sequence[str] = POLICIES
) -> Result:
    """Measure every trace. The exit code is 1 if a policy falls too far behind exact LRU or the best library."""
    measured = []
    verdicts = []
    rows = []
    errors = []
    warnings = [warning for path in options.hit_ratio for warning in _check(path)]
    for case, requests in _cases(options.hit_ratio, shares):
        name = "{trace} by {unit} at {share:.0%}".format(**case)
        libraries = _libraries(case["unit"])
        log(f"{name}, {len(requests):,} requests")
        policies = {policy: partial(play_engine, policy=policy) for policy in names}
        systems: dict[str, _Play] = {"optimum": optimum, "exact lru": exact_lru, **policies, **libraries}
        percent = {}
        for system, play in systems.items():
            began_ns = time.perf_counter_ns()
            ratio = play(requests, case["capacity"]) / len(requests)
            each_ns = round((time.perf_counter_ns() - began_ns) / len(requests), 1)
            measured.append(case | {"system": system, "hit_ratio": ratio, "ns_per_access": each_ns})
            percent[system] = 100 * ratio
        behind_exact = percent["exact lru"] - percent["lru"]
        best = max(percent[each] for each in names)
        behind_best = max((percent[each] - best for each in libraries), default=None)
        verdicts.append({"case": name, "best_behind_library": behind_best, "lru_behind_exact": behind_exact})
        rows.append({"case": name, "capacity": case["capacity"], **percent, **verdicts[-1]})
        if behind_exact > _LRU_POINTS:
            errors.append(f"{name}: lru is {behind_exact:.2f} points behind exact LRU")
        if behind_best is not None and behind_best > _BEST_POINTS:
            errors.append(f"{name}: the best policy is {behind_best:.2f} points behind the best library")
    times = {
        system: statistics.mean(each["ns_per_access"] for each in measured if each["system"] == system)
        for system in dict.fromkeys(each["system"] for each in measured)
    }
    tables = table("hit ratio, %", rows), table("mean time per access, including inserts, ns", [times])
    result = with_errors({"measured": measured, "verdicts": verdicts}, tables, errors)
    return attrs.evolve(result, error="\n".join([*errors, *warnings]))


def _check(path: Path) -> list[str]:
    """Return the warnings about a trace. Raises InvalidOption for its format, before the long replay of any trace."""
    try:
        counts = Counter(key for key, _ in read_sized_trace(path))
    except MalformedTrace as error:
        raise InvalidOption(f"--hit-ratio: {error}") from error
    if counts.total() > len(counts):
        return []
    return [f"Warning: no key repeats in {path}, so no cache can hit. Each line must begin with its key, not a time."]


def _cases(paths: Sequence[Path], shares: Sequence[float]) -> Iterator[tuple[Record, list[Request]]]:
    for path in paths:
        sized = list(read_sized_trace(path))
        trace = path.name.split(".")[0]
        by_unit = {"entries": [(key, 1) for key, _ in sized]}
        if any(size is not None for _, size in sized):
            by_unit["bytes"] = [(key, max(1, size or 0)) for key, size in sized]
        for unit, requests in by_unit.items():
            for share in shares:
                capacity = max(1, int(sum(dict(requests).values()) * share))
                yield {"trace": trace, "unit": unit, "share": share, "capacity": capacity}, requests


def exact_lru(requests: Iterable[Request], capacity: int) -> int:
    """Return the hits of exact LRU."""
    held: OrderedDict[bytes, int] = OrderedDict()
    hits = used = 0
    for key, size in requests:
        if key in held:
            held.move_to_end(key)
            hits += 1
        elif size <= capacity:
            while used + size > capacity:
                used -= held.popitem(last=False)[1]
            held[key] = size
            used += size
    return hits


def optimum(requests: Sequence[Request], capacity: int) -> int:
    """Return the hits of Belady's rule: evict, or do not admit, the key whose next use is furthest away."""
    uses = _next_uses(requests)
    held: dict[bytes, tuple[int, int]] = {}
    order: list[tuple[int, bytes]] = []
    hits = used = 0
    for position, (key, size) in enumerate(requests):
        known = held.pop(key, None)
        if known is not None:
            hits += 1
            used -= known[1]
        if uses[position] >= len(requests) or size > capacity:
            continue
        taken = True
        while used + size > capacity and taken:
            while order and held.get(order[0][1], (0, 0))[0] != -order[0][0]:
                heapq.heappop(order)
            if -order[0][0] <= uses[position]:
                taken = False
            else:
                used -= held.pop(heapq.heappop(order)[1])[1]
        if taken:
            held[key] = uses[position], size
            used += size
            heapq.heappush(order, (-uses[position], key))
    return hits


def _next_uses(requests: Sequence[Request]) -> list[int]:
    """Return the position of each request's next use of its key, or one beyond the end if there is none."""
    uses = [0] * len(requests)
    latest = dict[bytes, int]()
    for position in range(len(requests) - 1, -1, -1):
        key = requests[position][0]
        uses[position] = latest.get(key, len(requests) + position)
        latest[key] = position
    return uses


def play_engine(requests: Sequence[Request], capacity: int, policy: str) -> int:
    """Return the hits of an eviction policy in a storage engine."""
    distinct = dict(requests)
    scale = max(1.0, sum(distinct.values()) / _VALUES_BYTES)
    held_count = capacity * len(distinct) / sum(distinct.values())
    ghosts = math.ceil(_GHOSTS_PER_ENTRY * held_count / _PARTITIONS)
    ghost_share = _PARTITIONS * (GHOST_SHARD_BYTES + GHOST_BYTES * ghosts) / _LIMIT_BYTES
    settings = StorageSettings(limit_bytes=_LIMIT_BYTES, eviction=policy, ghost_share=ghost_share)
    store = Store(settings, _PARTITIONS, random.Random(1))
    sizes = dict[bytes, int]()
    hits = used = 0

    def evicted(_: int, key: bytes, __: int) -> None:
        nonlocal used
        used -= sizes.pop(key)

    store.engine.store.listen("sizes", departures(evicted))
    for position, (key, size) in enumerate(requests):
        if store.get(key) is not None:
            hits += 1
        elif size <= capacity:
            while used + size > capacity and store.engine.evictor.evict_one():
                pass
            store.put(key, bytes(64 if size == 1 else int(size / scale)), timestamp_at(START_MS) + position)
            sizes[key] = size
            used += size
    return hits


def _libraries(unit: str) -> dict[str, _Play]:
    """Return the installed libraries of the ``bench`` extra that can limit a cache in this unit."""
    plays: list[tuple[str, str, _Play]] = [
        ("cachetools LRU", "cachetools", partial(_cachetools, "LRUCache")),
        ("cachetools LFU", "cachetools", partial(_cachetools, "LFUCache")),
    ]
    if unit == "entries":
        plays += [("theine", "theine", _theine), ("moka", "moka_py", _moka)]
    return {name: play for name, module, play in plays if importlib.util.find_spec(module)}


def _cachetools(kind: str, requests: Sequence[Request], capacity: int) -> int:
    cache = getattr(importlib.import_module("cachetools"), kind)(capacity, getsizeof=lambda size: size)
    hits = 0
    for key, size in requests:
        if cache.get(key) is not None:
            hits += 1
        elif size <= capacity:
            cache[key] = size
    return hits


def _theine(requests: Sequence[Request], capacity: int) -> int:
    cache = importlib.import_module("theine").Cache(capacity)
    hits = 0
    for key, size in requests:
        if cache.get(key)[1]:
            hits += 1
        else:
            cache.set(key, size)
    cache.close()
    return hits


def _moka(requests: Sequence[Request], capacity: int) -> int:
    """It evicts lazily, so its pending work is run after every call."""
    cache = importlib.import_module("moka_py").Moka(capacity)
    hits = 0
    for key, size in requests:
        if cache.get(key) is not None:
            hits += 1
        else:
            cache.run_pending_tasks()
            cache.set(key, size)
        cache.run_pending_tasks()
    return hits

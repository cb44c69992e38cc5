"""Operations per second and bytes per operation on collections of several sizes, from one client."""

import statistics
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import islice

import attrs

from dynacache.bench.collections.clients import TypeClient
from dynacache.bench.collections.requests import SPEED_TYPES, fill, steps
from dynacache.bench.throughput.rounds import Spread, spread_of

__all__ = ["SIZES", "SpeedFigures", "Weight", "measure"]

SIZES = (10, 1_000, 100_000)

_WEIGHED_BATCHES = 8
_WARMUP_SHARE = 0.1


@attrs.frozen
class Weight:
    """Bytes for one operation."""

    asked: float
    """From the client."""
    answered: float
    """To the client."""
    replicated: float
    """From the server that was asked to all others, confirmations of what they sent included."""


@attrs.frozen
class SpeedFigures:
    """One operation at one size; by system."""

    type_name: str
    operation: str
    size: int
    rates: Mapping[str, Spread]
    """Operations a second."""
    ratios: Mapping[str, Spread]
    """The first system's rate by each other's, round by round."""
    weights: Mapping[str, Weight]


def measure(
    clients: Mapping[str, TypeClient],
    sizes: Sequence[int],
    depth: int,
    seconds: float,
    rounds: int,
    seed: int,
    log: Callable[[str], None],
) -> list[SpeedFigures]:
    """Measure everything, ``seconds`` for each system, type, size and round. Raises StartFailed."""
    figures = []
    for type_name in SPEED_TYPES:
        for size in sizes:
            log(f"{type_name.replace('_', ' ')} of {size:,}, {depth} requests at a time")
            key = f"bench:{type_name}:{size}:{depth}".encode()
            for client in clients.values():
                for asked in fill(type_name, key, size):
                    client.ask(key, [asked], True)
            weights = {name: _weighed(client, type_name, key, size, depth) for name, client in clients.items()}
            found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
            for number in range(rounds):
                for name in list(clients) if number % 2 == 0 else list(clients)[::-1]:
                    client = clients[name]
                    for operation, rate in _round(client, type_name, key, size, depth, seconds, seed + number).items():
                        found[operation][name].append(rate)
            rates = {
                operation: " and ".join(f"{statistics.median(each):,.0f}" for each in by_system.values())
                for operation, by_system in found.items()
            }
            log("  " + ", ".join(f"{operation} {shown}/s" for operation, shown in rates.items()))
            figures += [
                SpeedFigures(
                    type_name,
                    operation,
                    size,
                    {name: spread_of(rates) for name, rates in by_system.items()},
                    _ratios(by_system),
                    {name: weight[operation] for name, weight in weights.items()},
                )
                for operation, by_system in found.items()
            ]
    return figures


def _round(
    client: TypeClient, type_name: str, key: bytes, size: int, depth: int, seconds: float, seed: int
) -> dict[str, float]:
    """Return the rate of each operation, in whole turns of all of them."""
    taken_s: dict[str, float] = defaultdict(float)
    counts: dict[str, int] = defaultdict(int)
    total_s, first, warm = 0.0, "", False
    for step in steps(type_name, key, size, depth, seed):
        first = first or step.operation
        if step.operation == first:
            if not warm and total_s >= _WARMUP_SHARE * seconds:
                taken_s.clear()
                counts.clear()
                total_s, warm = 0.0, True
            if warm and total_s >= seconds:
                break
        took_s = client.ask(key, step.requests, step.writes)
        taken_s[step.operation] += took_s
        counts[step.operation] += len(step.requests)
        total_s += took_s
    return {operation: counts[operation] / took_s for operation, took_s in taken_s.items()}


def _weighed(client: TypeClient, type_name: str, key: bytes, size: int, depth: int) -> dict[str, Weight]:
    """Return the bytes of each operation."""
    totals: dict[str, list[int]] = {}
    kinds = len({step.operation for step in islice(steps(type_name, key, size, depth, 0), 4)})
    for step in islice(steps(type_name, key, size, depth, 0), kinds * _WEIGHED_BATCHES):
        replicated = client.replicated_bytes(key)
        before = client.sent_bytes, client.received_bytes
        client.ask(key, step.requests, step.writes)
        after = client.sent_bytes, client.received_bytes
        parts = after[0] - before[0], after[1] - before[1], client.replicated_bytes(key) - replicated
        totals[step.operation] = [sum(pair) for pair in zip(totals.get(step.operation, (0, 0, 0)), parts, strict=True)]
    operations = _WEIGHED_BATCHES * depth
    return {operation: Weight(*[total / operations for total in found]) for operation, found in totals.items()}


def _ratios(by_system: Mapping[str, Sequence[float]]) -> dict[str, Spread]:
    (_, ours), *others = by_system.items()
    return {name: spread_of([mine / other for mine, other in zip(ours, rates, strict=True)]) for name, rates in others}

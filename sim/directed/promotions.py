"""A scenario for each cause that promotes a flight or a relayed get. ``catalogue`` requires each to do so.

Every message takes the same time, so a fault meets the intended step whatever the seed. Most flights reach no replica,
and their coordinator then loses its memory. A set that was acknowledged too early is thus lost.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from dynacache.core.runtime.in_flight import Promotion
from dynacache.types import Level

from ..faults.draw import node_names
from ..recording.history import OperationKind
from ..runner.run import Scenario
from ..workload import redis
from .script import Script

_HOP_S: Final = 0.005
_SENT_S: Final = 3.0
_UNDER_WAY_S: Final = _SENT_S + 1.5 * _HOP_S
"""The client's node has passed the request on, and no peer has it yet."""
_FAR_S: Final = 0.015
_FIRST_REDIS_NUMBER: Final = 90_000


def steady(seed: int, **options: Any) -> Script:
    """Start a scenario on a network without jitter, whose first client has written its key once."""
    quick = {"partition_count": 16, "exchange_interval_s": 1.0, "hint_settle_s": 1.0, "change_interval_s": 0.5}
    script = Script.of(seed=seed, delay_minimum_s=_HOP_S, delay_mean_s=_HOP_S / 1000, **quick, **options)
    script.set(2.0, plain=True)
    return script


def _outsider(script: Script) -> str:
    """Return a node that does not own the key."""
    return next(name for name in node_names(script.options) if name not in script.owners())


def _add_command(script: Script, at_s: float, client: int, node: str, *words: str) -> None:
    number = _FIRST_REDIS_NUMBER + redis.NUMBERS_EACH * len(script.operations)
    script.operations.append(redis.operation(number, at_s, client, 0, [["", [list(words)]]], node))


def _change_ring_far_from(script: Script, node: str, leaver: str) -> list[float]:
    """Let a node learn of a ring change later than its peers. Return times of which some fall in between."""
    script.fault(_SENT_S - 0.1, "delay", node=node, extra_s=_FAR_S, duration_s=1.3)
    script.fault(_SENT_S + 0.2, "leave", node=leaver, down_s=60.0)
    return [_SENT_S + step * _FAR_S for step in range(55)]


# Flights


def _stranded_flight(seed: int, **options: Any) -> Script:
    script = steady(seed, **options)
    first, *others = script.owners()
    script.cut(_SENT_S, _SENT_S + 2.0, [first], others)
    script.set(_SENT_S, plain=True)
    return script


def _then_crash(script: Script, after_s: float) -> Scenario:
    script.fault(_SENT_S + after_s, "crash", node=script.owners()[0], down_s=2.5)
    return script.scenario(_SENT_S + 3.0)


def _flight_to_full_replicas(seed: int) -> Scenario:
    script = steady(seed, eviction="noeviction")
    for node in script.owners()[1:]:
        script.fault(_SENT_S - 0.1, "memory", node=node, limit_bytes=1, duration_s=0.5)
    script.set(_SENT_S, plain=True, size=30_000)
    return _then_crash(script, 0.1)


def _flight_on_lost_links(seed: int) -> Scenario:
    script = _stranded_flight(seed)
    script.disconnect(_UNDER_WAY_S, script.owners()[0])
    return _then_crash(script, 0.2)


def _flight_to_silent_peers(seed: int) -> Scenario:
    return _then_crash(_stranded_flight(seed), 0.7)


def _flight_with_a_short_timeout(seed: int) -> Scenario:
    """The set of a Redis client times out before its replicas count as slow."""
    script = steady(seed, write_timeout_ms=500, redis_per_s=1.0)
    first, *others = script.owners()
    script.cut(_SENT_S, _SENT_S + 2.0, [first], others)
    _add_command(script, _SENT_S, 0, first, "SET", "k0", "late")
    return _then_crash(script, 0.8)


def _flight_during_a_ring_change(seed: int) -> Scenario:
    script = steady(seed, nodes=4)
    times_s = _change_ring_far_from(script, script.owners()[0], _outsider(script))
    for at_s, key in zip(times_s, script.keys_of(script.owners(), len(times_s)), strict=True):
        script.set(at_s, key=key, plain=True)
    return _then_crash(script, 1.2)


def _flight_after_a_missed_invalidation(seed: int) -> Scenario:
    """A node that is cut off invalidates more tags than it remembers. The first owner learns of that from others."""
    script = steady(seed, nodes=4, tag_epochs_limit=2)
    first, _, third = script.owners()
    script.part(_SENT_S, 12.0, [_outsider(script), "client1"])
    for step in range(16):
        about: dict[str, Any] = {"key": b"", "client": 1, "level": Level.ONE.value}
        script.at(4.0 + step / 4, OperationKind.INVALIDATE_TAG, tag=b"t%d" % step, **about)
    script.disconnect(11.9, _outsider(script))
    script.between(_SENT_S, 22.0, [first], [_outsider(script)])
    script.fault(12.0, "delay", node=third, extra_s=0.08, duration_s=10.0)
    for step in range(100):
        script.set(12.0 + step / 10, plain=True)
    return script.scenario()


def _flight_during_a_drain(seed: int) -> Scenario:
    script = _stranded_flight(seed)
    script.fault(_UNDER_WAY_S, "drain", node=script.owners()[0], duration_s=1.0)
    return _then_crash(script, 0.4)


FLIGHTS: Final[Mapping[Promotion, Callable[[int], Scenario]]] = {
    Promotion.REPLY: _flight_to_full_replicas,
    Promotion.LOST_LINK: _flight_on_lost_links,
    Promotion.SLOW_PEER: _flight_to_silent_peers,
    Promotion.TIMEOUT: _flight_with_a_short_timeout,
    Promotion.STALE_TABLE: _flight_during_a_ring_change,
    Promotion.MISSED_INVALIDATION: _flight_after_a_missed_invalidation,
    Promotion.REVIEW: _flight_during_a_drain,
}


# Relayed gets


def _redis_gets(seed: int) -> Script:
    """Each Redis client reads twice through a node that lacks the key: to connect, and then during the fault."""
    script = steady(seed, nodes=4, redis_per_s=1.0)
    for at_s in (_SENT_S - 0.5, _SENT_S):
        for client in range(redis.CLIENTS):
            _add_command(script, at_s, client, _outsider(script), "GET", "k0")
    return script


def _http_gets(seed: int, *later_s: float) -> Script:
    """The same for an HTTP client, through every node."""
    script = steady(seed, http_clients=1)
    for at_s in (_SENT_S - 0.5, _SENT_S, *later_s):
        for gateway in range(script.options.nodes):
            script.get(at_s, level=Level.ONE.value, plain=True, gateway=gateway)
    return script


def _get_through_a_busy_node(seed: int) -> Scenario:
    script = _redis_gets(seed)
    script.fault(_UNDER_WAY_S, "slow", node=_outsider(script), factor_s=0.001, duration_s=0.1)
    return script.scenario()


def _get_on_a_lost_link(seed: int) -> Scenario:
    script = _redis_gets(seed)
    script.fault(_UNDER_WAY_S, "reset", first=_outsider(script), second=script.owners()[0])
    return script.scenario()


def _get_during_a_ring_change(seed: int) -> Scenario:
    script = _redis_gets(seed)
    for at_s in _change_ring_far_from(script, _outsider(script), script.owners()[0]):
        _add_command(script, at_s, 0, _outsider(script), "GET", "k0")
    return script.scenario()


def _get_from_a_paused_owner(seed: int) -> Scenario:
    script = _redis_gets(seed)
    script.fault(_UNDER_WAY_S, "pause", node=script.owners()[0], duration_s=1.0)
    return script.scenario()


def _get_before_another(seed: int) -> Scenario:
    return _http_gets(seed, _SENT_S + _HOP_S).scenario()


def _get_of_a_lost_client(seed: int) -> Scenario:
    script = _http_gets(seed)
    for node in script.owners():
        script.fault(_UNDER_WAY_S, "reset", first="client0", second=node)
    return script.scenario()


GETS: Final[Mapping[Promotion, Callable[[int], Scenario]]] = {
    Promotion.REPLY: _get_through_a_busy_node,
    Promotion.LOST_LINK: _get_on_a_lost_link,
    Promotion.STALE_TABLE: _get_during_a_ring_change,
    Promotion.REVIEW: _get_from_a_paused_owner,
    Promotion.NEXT_REQUEST: _get_before_another,
    Promotion.LOST_CLIENT: _get_of_a_lost_client,
}

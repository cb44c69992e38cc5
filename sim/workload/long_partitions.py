"""A network partition that outlasts failure detection, with clients on both sides.

Once it has settled, clients make every kind of update on keys with none, one and two of their owners on each side.
Each key has a role, which its prefix names and which tells the checker (I37) what must be left of it after healing.
"""

from collections.abc import Iterator
from itertools import count, islice
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.types import Level

from ..faults.draw import client_names, node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from ..scenario.machines import machine_of
from ..scenario.placement import owners_of
from .operations import Operation, value_of

NAMESPACE: Final = "split"
"""No other workload invalidates it."""
SUMS: Final = qualify(NAMESPACE, b"sum:")
"""Counters that both sides increment. Every second one has a long TTL from before the partition."""
MEMBERS: Final = qualify(NAMESPACE, b"members:")
"""Sets to which both sides add."""
REPLACED: Final = qualify(NAMESPACE, b"replaced:")
"""Values and counters that the side with most owners replaces, while the other tries to extend their TTLs."""
_GUARDED: Final = qualify(NAMESPACE, b"guarded:")
"""Keys that get an ``add`` with an increment pipelined behind it."""
_ADDED: Final = qualify(NAMESPACE, b"added:")
_TAGGED: Final = qualify(NAMESPACE, b"tagged:")

NUMBERS: Final = range(390_000, 400_000)
OLD_COUNT: Final = 1_000
LONG_TTL_S: Final = 900.0
BEGIN_S: Final = 3.0
SETTLED_S: Final = 18.0
"""By then every node and every client has noticed."""
END_S: Final = 36.0
_OLD_TTL_S: Final = 28.0
_NEW_TTL_S: Final = 11.0
"""The replacing value outlasts the old one, and both expire in the partition."""
CLIENTS: Final = (2, 3)
"""The clients before these keep testing nodes that they cannot reach."""
_KEYS_PER_CASE: Final = 2
_ROUNDS: Final = 4
_SEARCHED_KEYS: Final = 400

_Step = tuple[float, int, OperationKind, bytes, dict[str, Any]]
"""A time, a client, and an operation's kind, key and arguments."""


@attrs.frozen
class Side:
    """The nodes of one side, and its client for this workload."""

    nodes: frozenset[str]
    client: int

    def owner_count(self, options: Options, key: bytes) -> int:
        """Return how many owners of a key are on this side."""
        return len(self.nodes.intersection(owners_of(options, node_names(options), key)))


def drawn_options(draws: Draws) -> dict[str, Any]:
    """Return the options of such a run: the default levels and limits, and some of every ordinary workload."""
    stream = draws.stream("options", "long partition")
    nodes, workers = stream.weighted([((5, 1), 4), ((6, 1), 1), ((7, 1), 1), ((8, 2), 1)])
    return {
        "long_partition": True,
        "renewed_sessions": True,
        "nodes": nodes,
        "workers": workers,
        "read_level": stream.choice([Level.ONE, Level.QUORUM]).value,
        "level_mix": stream.choice([0.0, 0.2]),
        "clients": 4,
        "client_timeout_s": 5.0,
        "clock_offset_ms": stream.choice([0, 20]),
        "duration_s": END_S + 4.0,
        "operations_per_s": 6.0,
        "ttl_share": 0.3,
        "touch_share": 0.05,
        "conditional_share": 0.1,
        "tags": 3,
        "tag_share": 0.5,
        "invalidate_share": 0.08,
        "counter_ttls_per_s": 2.0,
        "collection_types": tuple(stream.sample(("set", "hash", "sorted_set", "list", "bitmap", "hyperloglog"), 3)),
        "collections": 1,
        "calls_per_s": 3.0,
        "collection_delete_share": stream.choice([0.0, 0.03]),
        "collection_ttl_share": stream.choice([0.0, 0.05]),
        "redis_per_s": stream.choice([0.0, 1.0]),
        "faults_per_minute": 0.0,
    }


def sides_of(options: Options) -> tuple[Side, Side]:
    """Return the smaller side and the other one. Each has at least two machines, if there are four."""
    nodes = node_names(options)
    machines = sorted({machine_of(options, node) for node in nodes})
    chosen = Draws(options.seed).stream("long partition").sample(machines, len(machines) // 2)
    smaller = frozenset(node for node in nodes if machine_of(options, node) in chosen)
    return Side(smaller, client=CLIENTS[0]), Side(frozenset(nodes) - smaller, client=CLIENTS[1])


def faults(options: Options, draws: Draws) -> list[Fault]:
    """Return the partition. Every second client is on the smaller side."""
    if not options.long_partition:
        return []
    smaller, _ = sides_of(options)
    side = [*sorted(smaller.nodes), *client_names(options)[::2]]
    return [Fault(BEGIN_S, "split", {"side": side, "duration_s": END_S - BEGIN_S})]


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations of both sides."""
    if not options.long_partition:
        return ()
    stream = draws.stream("long partition calls")
    smaller, larger = sides_of(options)
    steps = list(_reads_that_notice(options))
    for near, far in ((smaller, larger), (larger, smaller)):
        for role in (_sums, _members, _replaced, _conditional, _invalidated):
            steps += role(options, stream, near, far)
    numbers = count(NUMBERS.start, step=2)  # a pipeline takes two
    return tuple(_operation(options, next(numbers), step) for step in steps if step[0] < options.duration_s)


def _operation(options: Options, number: int, step: _Step) -> Operation:
    at_s, client, kind, key, given = step
    arguments: dict[str, Any] = {"level": Level.QUORUM.value, **given}
    if kind in (OperationKind.SET, OperationKind.SET_IF_ABSENT):
        arguments["value"] = value_of(number, 20)
    return Operation(number, round(at_s, 4), client % options.clients, kind, key, arguments)


def _keys(options: Options, prefix: bytes, side: Side, owner_counts: tuple[int, ...]) -> Iterator[bytes]:
    """Yield a few keys for each number of owners on a side."""
    for owner_count in owner_counts:
        names = (b"%b%d:%d" % (prefix, side.client, number) for number in range(_SEARCHED_KEYS))
        yield from islice((key for key in names if side.owner_count(options, key) == owner_count), _KEYS_PER_CASE)


def _moment(stream: Stream) -> float:
    return stream.uniform(SETTLED_S, END_S - 6.0)


def _reads_that_notice(options: Options) -> Iterator[_Step]:
    """A client pings a node only once a call has waited, so it needs calls to learn which nodes it reaches."""
    for number in range(10 * options.nodes):
        for client in CLIENTS:
            key = qualify(NAMESPACE, b"absent:%d" % (number % (3 * options.nodes)))
            yield BEGIN_S + 0.5 + number / options.nodes, client, OperationKind.GET, key, {"level": Level.ONE.value}


def _sums(options: Options, stream: Stream, near: Side, far: Side) -> Iterator[_Step]:
    for index, key in enumerate(_keys(options, SUMS, near, (0, 1))):
        if index % 2:
            yield 1.0, far.client, OperationKind.INCREMENT, key, {"delta": OLD_COUNT, "ttl_s": LONG_TTL_S}
        for place in range(_ROUNDS):
            side = (near, far)[place % 2]
            yield _moment(stream), side.client, OperationKind.INCREMENT, key, {"delta": 1 << place}


def _members(options: Options, stream: Stream, near: Side, far: Side) -> Iterator[_Step]:
    for index, key in enumerate(_keys(options, MEMBERS, near, (0, 1))):
        if index % 2:
            yield 1.0, far.client, OperationKind.CALL, key, {"call": "set.add", "given": [[b"uold"]]}
        for place in range(_ROUNDS):
            side = (near, far)[place % 2]
            yield (
                _moment(stream),
                side.client,
                OperationKind.CALL,
                key,
                {"call": "set.add", "given": [[b"u%d" % place]]},
            )
        yield END_S - 5.5, near.client, OperationKind.TOUCH, key, {"ttl_s": LONG_TTL_S}


def _replaced(options: Options, stream: Stream, near: Side, far: Side) -> Iterator[_Step]:
    for index, key in enumerate(_keys(options, REPLACED, near, (1,))):
        yield SETTLED_S + 2.0, far.client, OperationKind.SET, key, {"ttl_s": _NEW_TTL_S}
        at_s = SETTLED_S + stream.uniform(0.0, 6.0)
        if index % 2:
            yield 1.0, far.client, OperationKind.INCREMENT, key, {"delta": OLD_COUNT, "ttl_s": _OLD_TTL_S}
            yield at_s, near.client, OperationKind.INCREMENT, key, {"delta": 1, "ttl_s": LONG_TTL_S}
        else:
            yield 1.0, far.client, OperationKind.SET, key, {"ttl_s": _OLD_TTL_S}
            yield at_s, near.client, OperationKind.TOUCH, key, {"ttl_s": LONG_TTL_S}


def _conditional(options: Options, stream: Stream, near: Side, far: Side) -> Iterator[_Step]:
    for index, key in enumerate(_keys(options, _ADDED, near, (0, 1))):
        level = Level.ONE if index % 2 else Level.QUORUM
        yield _moment(stream), near.client, OperationKind.SET_IF_ABSENT, key, {"level": level.value}
    steps = [[kind.value, Level.QUORUM.value] for kind in (OperationKind.SET_IF_ABSENT, OperationKind.INCREMENT)]
    for key in _keys(options, _GUARDED, near, (1,)):
        yield _moment(stream), near.client, OperationKind.PIPELINE, key, {"steps": steps, "in_one_send": True}


def _invalidated(options: Options, stream: Stream, near: Side, far: Side) -> Iterator[_Step]:
    """Each side reads what one of them has invalidated, before and after the network heals."""
    for index, key in enumerate(_keys(options, _TAGGED, near, (1, 2))):
        tag = b"split%d:%d" % (near.client, index)
        at_s = _moment(stream)
        yield 1.0, far.client, OperationKind.SET, key, {"tags": [tag]}
        yield at_s, near.client, OperationKind.INVALIDATE_TAG, b"", {"tag": tag, "namespace": NAMESPACE.encode()}
        for side in (near, far):
            yield at_s + 2.0, side.client, OperationKind.GET, key, {"full": True}

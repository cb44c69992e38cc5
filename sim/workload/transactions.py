"""Transactions on a few groups of keys, in bursts through any owner, so that they overlap.

A *transfer* is a program: it reads the keys ``a`` and ``b``, overwrites both with the next number, and appends its own
number to the list ``log``. An *audit* is a batch that reads all keys of the group. A *volley* sends increments of ``n``
and pushes to ``queue`` in one frame, so that they are coalesced. Serial executions keep ``a``, ``b`` and the length of
``log`` equal.

Redis clients do the same with ``MULTI``, ``WATCH``, scripts and pipelines, on the same keys.
"""

from collections.abc import Generator
from typing import Any

import attrs
import msgpack

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import DEFAULT, qualify
from dynacache.common.wire.messages import CALL, ERROR, GET, PAYLOAD_MSGPACK, PAYLOAD_RAW, SET, VALUE
from dynacache.core.coordinator.transaction.programs import Scope
from dynacache.core.events import Message
from dynacache.core.redis.mapping import stored_element
from dynacache.errors import error_from_code

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation

NAMES = ("a", "b", "log", "n", "queue")
VOLLEY = 3
"""Increments of one volley, and as many pushes. They take the numbers after its own."""
CALM_GROUP = 2
"""The group that is used only after the faults have ended."""

_CALLS = {each.name: number for number, each in OPERATIONS.items()}
PUSH, POP, RANGE = _CALLS["list.push_right"], _CALLS["list.pop_right"], _CALLS["list.range"]

_FIRST_NUMBER = 4_000_000
_FIRST_REDIS_NUMBER = 5_000_000
_REDIS_SHARE = 0.25
"""Transactions of Redis clients for each of their other operations."""
_BURST = 5
_CALM_BURSTS = 4
_ACTIONS = [("transfer", 3.0), ("audit", 1.0), ("volley", 1.5)]


def name_of(group: int, name: str) -> str:
    """Return a key of a group as a client names it."""
    return f"{{t{group}}}:{name}"


def key_of(group: int, name: str) -> bytes:
    """Return a qualified key of a group."""
    return qualify(DEFAULT, name_of(group, name).encode())


def element_of(number: int) -> bytes:
    """Return a number as a list stores it."""
    return stored_element(b"%d" % number)


def transfer(scope: Scope, program: Any) -> Generator[None, None, list[int]]:
    """Advance a group by one, and return what it held before. If it is sliced, each request takes a turn."""
    group, number = program

    def run(*request: Any) -> Generator[None, None, Message]:
        reply = scope.run((request[0], 0, key_of(group, request[1]), *request[2:]))
        if reply[0] == ERROR:
            raise error_from_code(reply[2], reply[3])
        yield
        return reply

    replies = (yield from run(GET, "a")), (yield from run(GET, "b"))
    found = [int(reply[3]) if reply[0] == VALUE else 0 for reply in replies]
    for name, value in zip("ab", found, strict=True):
        yield from run(SET, name, PAYLOAD_RAW, b"%d" % (value + 1))
    length = (yield from run(CALL, "log", PUSH, [[element_of(number)]]))[2]
    if scope.can_pause:  # further deltas, whose sum changes nothing
        yield from run(CALL, "log", PUSH, [[element_of(number)]])
        yield from run(CALL, "log", POP, [1])
    return [*found, length - 1]


def count(scope: Scope, key: Any) -> int:
    """Increment a key by reading and overwriting it. The strong workload uses this."""
    found = scope.run((GET, 0, key))
    number = 1 + (msgpack.unpackb(found[3]) if found[0] == VALUE else 0)
    reply = scope.run((SET, 0, key, PAYLOAD_MSGPACK, msgpack.packb(number)))
    if reply[0] == ERROR:
        raise error_from_code(reply[2], reply[3])
    return int(number)


INTERPRETERS = {"transfer": transfer, "count": count}


def operation(number: int, at_s: float, client: int, action: str, group: int, owner: int = 0) -> Operation:
    """Return one operation. ``owner`` is the position of the owner that it is sent to."""
    arguments = {"action": action, "group": group, "owner": owner}
    return Operation(number, at_s, client, OperationKind.TRANSACTION, b"", arguments)


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations of a run."""
    native = _bursts(options, draws, "transactions", options.transactions_per_s)
    by_redis = _bursts(options, draws, "redis transactions", _REDIS_SHARE * options.redis_per_s)
    return (*native, *map(through_redis, by_redis))


def draw_calm(options: Options, draws: Draws) -> list[Operation]:
    """Return the operations for the cluster at rest."""
    native = _calm_bursts(options, draws, "calm transactions") if options.transactions_per_s else []
    by_redis = _calm_bursts(options, draws, "calm redis transactions") if options.redis_per_s else []
    return [*native, *map(through_redis, by_redis)]


def through_redis(native: Operation) -> Operation:
    """Give an operation to the Redis client with the number of its ``owner``."""
    number = native.number - _FIRST_NUMBER + _FIRST_REDIS_NUMBER
    arguments = native.arguments | {"redis": True}
    return attrs.evolve(native, number=number, client=native.arguments["owner"], arguments=arguments)


def _bursts(options: Options, draws: Draws, label: str, per_s: float) -> list[Operation]:
    found = []
    for index in range(int(per_s * options.duration_s / _BURST)):
        stream = draws.stream(label, index)
        at_s = (index + stream.uniform()) * _BURST / per_s
        found += _burst(options, stream, _CALM_BURSTS + index, at_s, stream.integer(0, CALM_GROUP - 1))
    return found


def _calm_bursts(options: Options, draws: Draws, label: str) -> list[Operation]:
    bursts = [(index, draws.stream(label, index)) for index in range(_CALM_BURSTS)]
    return [each for index, stream in bursts for each in _burst(options, stream, index, 0.02 * index, CALM_GROUP)]


def _burst(options: Options, stream: Stream, index: int, at_s: float, group: int) -> list[Operation]:
    operations = []
    for place in range(_BURST * index, _BURST * (index + 1)):
        at_s += stream.uniform(0.0, options.delay_mean_s)
        client, action = stream.integer(0, options.clients - 1), stream.weighted(_ACTIONS)
        number = _FIRST_NUMBER + VOLLEY * place
        operations.append(operation(number, round(at_s, 5), client, action, group, stream.integer(0, 2)))
    return operations

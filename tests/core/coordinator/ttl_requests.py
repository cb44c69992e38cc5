"""Writes and TTL changes for each kind of value."""

import msgpack

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, FLAG_APPEND, GET, INCREMENT, TOUCH, VALUE
from dynacache.types import Level
from tests.messages import set_message

KEY = b"key"
NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}


def touch(ttl_ms):
    return [TOUCH, KEY, ttl_ms]


def increment(ttl_ms=0, delta=1):
    return [INCREMENT, KEY, delta, Level.QUORUM, 0, ttl_ms]


def add(ttl_ms=0, member=b"\x01more"):
    return [CALL, KEY, NUMBERS["set.add"], [[member]], Level.QUORUM, 0, ttl_ms]


def append(_=0):
    return set_message(KEY, b"+", level=Level.QUORUM, flags=FLAG_APPEND)


KINDS = {  # how a key is created, and the write that adds to it
    "value": (lambda ttl_ms: set_message(KEY, b"old", level=Level.QUORUM, ttl_ms=ttl_ms), append),
    "counter": (lambda ttl_ms: increment(ttl_ms, 1000), increment),
    "number": (
        lambda ttl_ms: set_message(KEY, msgpack.packb(1000), payload_flags=0, level=Level.QUORUM, ttl_ms=ttl_ms),
        increment,
    ),
    "set": (lambda ttl_ms: add(ttl_ms, b"\x01old"), add),
}


def has_old_content(cluster, name, kind):
    if kind == "set":
        return b"\x01old" in cluster.ask(name, [CALL, KEY, NUMBERS["set.members"], [], Level.QUORUM], 0.02)[2]
    reply = cluster.ask(name, [GET, KEY, Level.QUORUM], 0.02)
    return reply[0] == VALUE and (reply[3].startswith(b"old") if kind == "value" else total(reply) >= 1000)


def total(reply):
    return msgpack.unpackb(reply[3])

"""Builds requests, and reads other messages, by the names of their fields."""

from dynacache.common.wire.messages import BIRTH, PAYLOAD_RAW, SET
from dynacache.common.wire.peers import PEERS
from dynacache.common.wire.replies import REPLIES
from dynacache.common.wire.requests import RID_AT, build
from sim.world.traffic import require_declared

PEER_MESSAGES = frozenset(PEERS) - {BIRTH}
"""The kinds that members of a cluster send to each other."""
_ROWS = PEERS | REPLIES


class Named(list):
    """A reply or a peer's message, with its fields as attributes. Reading an omitted field raises IndexError."""

    __slots__ = ()

    def __getattr__(self, name):
        for row in _ROWS[self[0]] if self else ():
            if name in row.fields:
                return self[row.fields[name].at]
        raise AttributeError(f"{self!r:.200} has no field {name!r}")


def named(message):
    """Return a message that a node has sent as `Named`. It must not be longer than its row."""
    require_declared([message])
    return Named(message)


def set_message(key, payload, *, rid=None, payload_flags=PAYLOAD_RAW, **fields):
    """Return a SET that ends at the last given field. Without a ``rid`` it has none, as `FakeCluster.ask` expects."""
    message = build(SET, key=key, payload_flags=payload_flags, payload=payload, **fields)
    if rid is None:
        del message[RID_AT]
    else:
        message[RID_AT] = rid
    return message

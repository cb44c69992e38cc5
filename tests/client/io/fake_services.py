"""What a fake node answers: each kind of request over the dict that its cluster shares.

Apart from `fake_node` because that is about sockets and misbehaving, and this about what messages mean.
"""

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgpack

from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.messages import (
    BATCH,
    BATCHED,
    COMMAND,
    DELETE,
    DONE,
    EVENTS,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_PREVIOUS,
    FLAG_RECEIPT,
    GET,
    GET_HITS,
    HAPPENED,
    HITS,
    INCREMENT,
    MISS,
    NUMBER,
    PING,
    PONG,
    REPORT,
    REPORTED,
    RESULT,
    SET,
    SUBSCRIBE,
    SUBSCRIBED,
    TOUCH,
    UNSUBSCRIBE,
    VALUE,
    WRITE_MANY,
)
from dynacache.common.wire.metadata import META_RECEIPT, META_SESSION_MARK
from dynacache.common.wire.requests import single_writes

if TYPE_CHECKING:
    from tests.client.io.fake_node import FakeNode

_LENGTHS = {GET: 7, SET: 12, DELETE: 9, TOUCH: 6, INCREMENT: 8, REPORT: 4, COMMAND: 4, PING: 3, SUBSCRIBE: 5, EVENTS: 5}
_LENGTHS |= {UNSUBSCRIBE: 3, BATCH: 5, GET_HITS: 6, WRITE_MANY: 9}


def answer(node: "FakeNode", message: list[Any]) -> list[Any]:
    """The reply to one request."""
    reply = _SERVICES[message[0]](node, *_padded(message))
    if len(message) > _LENGTHS[message[0]]:
        _add_mark(node, message, reply)
    return reply


def _padded(message: list[Any]) -> list[Any]:
    length = _LENGTHS[message[0]]
    return [*message[1:length], *[0] * (length - len(message))]


def _add_mark(node: "FakeNode", message: list[Any], reply: list[Any]) -> None:
    """Tell a session which version there is now."""
    entry = node.cluster.data.get(message[2])
    if type(reply[-1]) is not dict:
        reply.append({})
    reply[-1][META_SESSION_MARK] = make_mark(len(node.requests), entry[2] if entry else 0)


def _metadata(node: "FakeNode", flags: int, version: int, extra: dict[str, Any] | None = None) -> dict[str, Any]:
    metadata: dict[str, Any] = dict(extra or {})
    if flags & FLAG_METADATA:
        metadata |= {"c": b"v%d" % version, "t": 2_000, "b": 1_000, "e": 0}
    if flags & FLAG_RECEIPT:
        nodes = {"asked": ["n0", "n1"], "answered": [node.node_id], "stood_in": []}
        metadata[META_RECEIPT] = {
            **nodes,
            "level": 2,
            "coordinator": node.node_id,
            "unrepaired": False,
            "degraded": True,
        }
    return metadata


def _get(node: "FakeNode", rid: int, key: bytes, _: int, __: int, flags: int, ___: object) -> list[Any]:
    entry = node.cluster.data.get(key)
    if entry is None:
        return [MISS, rid, 0, _metadata(node, flags, 0)]
    payload_flags, payload, version = entry
    if flags & FLAG_NO_PAYLOAD:
        payload = b""
    return [VALUE, rid, payload_flags, payload, _metadata(node, flags, version)]


def _hits(node: "FakeNode", rid: int, keys: list[bytes], *_: Any) -> list[Any]:
    entries = [node.cluster.data.get(key, (0, None)) for key in keys]
    return [HITS, rid, [entry[0] for entry in entries], [entry[1] for entry in entries]]


def _write_many(node: "FakeNode", rid: int, *fields: Any) -> list[Any]:
    for message in single_writes([WRITE_MANY, rid, *fields]):
        answer(node, message[:12])
    return [RESULT, rid, []]


def _holds(node: "FakeNode", key: bytes, condition: int, context: object) -> bool:
    entry = node.cluster.data.get(key)
    if condition == 1:
        return entry is None
    if condition == 2:
        return entry is not None
    return condition == 0 or (entry is not None and b"v%d" % entry[2] == context)


def _write(
    node: "FakeNode",
    rid: int,
    key: bytes,
    written: tuple[int, bytes] | None,
    flags: int,
    condition: int,
    context: object,
) -> list[Any]:
    data = node.cluster.data
    applied = _holds(node, key, condition, context)
    before = data.get(key)
    version = (before[2] if before else 0) + 1
    if applied and written is not None:
        data[key] = (*written, version)
    elif applied:
        data.pop(key, None)
    extra = {"p": list(before[:2]) if before else None} if flags & FLAG_PREVIOUS else None
    return [DONE, rid, applied, _metadata(node, flags, version if applied else version - 1, extra)]


def _set(node: "FakeNode", rid: int, key: bytes, payload_flags: int, payload: bytes, *rest: Any) -> list[Any]:
    _, _, _, flags, condition, context, _ = rest
    return _write(node, rid, key, (payload_flags, payload), flags, condition, context)


def _delete(node: "FakeNode", rid: int, key: bytes, _: int, __: int, *rest: Any) -> list[Any]:
    flags, condition, context, _operation_id = rest
    existed = key in node.cluster.data
    reply = _write(node, rid, key, None, flags, condition, context)
    reply[2] = reply[2] and existed
    return reply


def _subscribe(node: "FakeNode", rid: int, _: bytes, __: int, number: int) -> list[Any]:
    return [SUBSCRIBED, rid, number]


def _events(node: "FakeNode", rid: int, _: int, taken: int, __: int) -> list[Any]:
    """What was not taken yet; nothing at all after a moment, where a node would wait for long."""
    if taken == len(node.reported):
        time.sleep(0.01)
    laid: list[Any] = []
    for key in node.reported[taken:]:
        laid += [1, key, 1_000]
    return [HAPPENED, rid, len(node.reported), 0, laid]


def _touch(node: "FakeNode", rid: int, key: bytes, *_: Any) -> list[Any]:
    return [DONE, rid, key in node.cluster.data]


def _increment(node: "FakeNode", rid: int, key: bytes, delta: int, *_: Any) -> list[Any]:
    entry = node.cluster.data.get(key)
    number = (msgpack.unpackb(entry[1]) if entry else 0) + delta
    node.cluster.data[key] = (0, msgpack.packb(number), (entry[2] if entry else 0) + 1)
    return [NUMBER, rid, number]


def _batch(node: "FakeNode", rid: int, items: list[list[Any]], _: int, __: int) -> list[Any]:
    refused = [at for at, item in enumerate(items) if len(item) > 8 and not _holds(node, item[1], item[8], None)]
    done = [] if refused else items
    replies = [_SERVICES[item[0]](node, *_padded([item[0], 0, *item[1:]])) for item in done]
    return [BATCHED, rid, refused or None, [[reply[0], *reply[2:]] for reply in replies]]


def _report(node: "FakeNode", rid: int, topic: str, argument: object) -> list[Any]:
    return [REPORTED, rid, {"topic": topic, "argument": argument, "node": node.node_id}]


_SERVICES: dict[int, Callable[..., list[Any]]] = {
    GET: _get,
    GET_HITS: _hits,
    SET: _set,
    WRITE_MANY: _write_many,
    DELETE: _delete,
    TOUCH: _touch,
    INCREMENT: _increment,
    BATCH: _batch,
    REPORT: _report,
    COMMAND: _report,
    PING: lambda _, rid, suspects: [PONG, rid],
    SUBSCRIBE: _subscribe,
    EVENTS: _events,
    UNSUBSCRIBE: lambda _, rid, __: [DONE, rid, True],
}

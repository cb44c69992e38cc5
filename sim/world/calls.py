"""Turns a workload operation into a sequence of client calls.

A fill takes two: a read whose miss returns a token, and after a pause a set with that token. Scans make concurrent
calls, and are in ``scans``.
"""

from collections.abc import Mapping
from typing import Any

from dynacache.client.bulk.batches import batch_call
from dynacache.client.bulk.bulk_writes import pack
from dynacache.client.calls import Call
from dynacache.client.requests import LevelName, Requests
from dynacache.client.results import read_applied, read_report
from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import split
from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.common.wire.messages import CALL, DELETE, DONE, ERROR, INVALIDATE, MISS, RESULT, SET
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.common.wire.requests import TIMEOUT_AT, field_of, position, single_writes
from dynacache.errors import InvalidRequest, Overloaded, ProtocolError
from dynacache.types import WriteCondition

from ..recording.history import OperationKind
from ..workload.batches import Write, writes_of
from ..workload.operations import Operation

LEVELS: dict[int, LevelName] = {1: "one", 2: "quorum", 3: "strict_quorum", 4: "all", 5: "strong"}
"""Levels by number, as the client names them."""

_EPOCHS = {
    OperationKind.INVALIDATE_TAG: TAG, OperationKind.INVALIDATE_PATTERN: PATTERN, OperationKind.FLUSH: FLUSH,
}  # fmt: skip
_CALLS = {operation.name: (number, operation.writes) for number, operation in OPERATIONS.items()}
_CONDITION_AT = position(DELETE, "condition")
_TAGS_AT = position(SET, "tags")


def first_call(requests: Requests, operation: Operation, kind: OperationKind, version: bytes | None) -> Call[Any]:
    """Return the call with which an operation begins, as this kind."""
    given = operation.arguments
    requests, key = _named(requests, operation.key)
    level: Any = LEVELS[given["level"]] if given.get("level") else None
    if kind is OperationKind.GET:
        if (given.get("full", True) and not given.get("plain")) or _asks_for_level(given):
            return requests.fetch(key, siblings=True, receipt=True, level=level)
        return requests.get(key, level=level)
    if kind is OperationKind.FILL:
        return requests.fetch(key, level=level)
    if kind is OperationKind.DELETE:
        return requests.delete(key, level=level)
    if kind is OperationKind.DELETE_IF_VERSION:
        return requests.delete(key, version=version, receipt=True, level=level)
    if kind is OperationKind.INVALIDATE_VERSION:
        call = requests.delete(key, version=version, receipt=True, level=level)
        call.message[_CONDITION_AT] = WriteCondition.NONE.value
        return call
    if kind in _EPOCHS:
        return _invalidate(_EPOCHS[kind], given, given["level"])
    if kind is OperationKind.TOUCH:
        if "ttl_s" not in given:
            return requests.persist(key, level=level)
        return requests.touch(key, given["ttl_s"], level=level)
    if kind is OperationKind.INCREMENT:
        return requests.increment(key, given["delta"], ttl=given.get("ttl_s"), level=level)
    if kind is OperationKind.CALL:
        return _call(operation)
    if kind is OperationKind.CONFIGURE:
        return _configure(requests, given)
    if kind is OperationKind.BATCH:
        return batch_call(requests.options, [_part(requests, write) for write in writes_of(operation)], level, None)
    return _write(requests, operation, kind, version, level)


def _call(operation: Operation) -> Call[Any]:
    given = operation.arguments
    number, writes = _CALLS[given["call"]]
    message = [CALL, 0, operation.key, number, given["given"], given["level"], 0]
    if writes:
        message.append(0)  # the TTL
    if given.get("tags"):
        message.append(given["tags"])
    return Call(message, TIMEOUT_AT[CALL], operation.key, _returned, not writes, writes)


def _returned(reply: Any, default: Any, wall_ms: int) -> Any:
    if reply[0] != RESULT:
        raise ProtocolError(f"an answer of kind {reply[0]!r} to a call")
    return reply[2]


def _write(
    requests: Requests, operation: Operation, kind: OperationKind, version: bytes | None, level: Any
) -> Call[Any]:
    given = operation.arguments
    key = split(operation.key)[1]
    value, ttl = given.get("value"), given.get("ttl_s")
    lasting: dict[str, Any] = {"ttl": ttl, "sliding": given.get("sliding", False), "level": level}
    if kind is OperationKind.SET:
        receipt = (bool(operation.number & 1) and not given.get("plain")) or _asks_for_level(given)
        call: Call[Any] = requests.set(key, value, receipt=receipt, **lasting)
    elif kind is OperationKind.SET_IF_ABSENT:
        call = requests.set(key, value, only_if_absent=True, receipt=True, **lasting)
    elif kind is OperationKind.SET_IF_PRESENT:
        call = requests.set(key, value, only_if_present=True, receipt=True, **lasting)
    elif kind is OperationKind.SET_IF_VERSION:
        call = requests.set(key, value, version=version, receipt=True, **lasting)
    else:
        call = requests.set(key, value, previous=True, receipt=True, **lasting)
    _attach(call, given.get("tags"))
    return call


def _asks_for_level(given: Mapping[str, Any]) -> bool:
    """Return whether only a receipt can reveal an operation's level, because it uses the namespace's default."""
    return not given.get("level") and "session" not in given


def _part(requests: Requests, write: Write) -> Call[Any]:
    """Return one write of a batch."""
    key = split(write.key)[1]
    if write.kind is OperationKind.INCREMENT:
        return requests.increment(key, write.value)
    if write.kind is OperationKind.DELETE:
        return requests.delete(key)
    absent, present = write.kind is OperationKind.SET_IF_ABSENT, write.kind is OperationKind.SET_IF_PRESENT
    return requests.set(key, write.value, only_if_absent=absent, only_if_present=present)


def _named(requests: Requests, qualified: bytes) -> tuple[Requests, bytes]:
    """Return the request builder of a key's namespace, and the unqualified key."""
    if not qualified:
        return requests, qualified
    name, key = split(qualified)
    return (requests.of_namespace(name) if name else requests), key


def _attach(call: Call[Any], tags: Any, token: bytes | None = None) -> None:
    """Add the trailing fields of a SET."""
    if call.message[0] != SET or not (tags or token):
        return
    message = call.message
    message += [None] * (_TAGS_AT - len(message))
    message.append(list(tags or ()))
    if token is not None:
        message.append(token)


def following(requests: Requests, operation: Operation, call: Call[Any]) -> tuple[Call[Any], float] | None:
    """Return the next call after one that was answered, and after how many seconds; None if there is none."""
    reply = call.reply
    assert reply is not None
    if operation.kind is OperationKind.FILL and reply[0] == MISS:
        metadata = reply[3] if len(reply) > 3 and type(reply[3]) is dict else {}
        token = metadata.get(META_FILL_TOKEN)
        if token is not None:
            given = operation.arguments
            level: Any = LEVELS[given["level"]]
            requests, key = _named(requests, operation.key)
            filling = requests.set(key, given["value"], receipt=not given.get("plain"), level=level)
            _attach(filling, given.get("tags"), token)
            return filling, given["think_s"]
    return None


def _invalidate(kind: int, given: Mapping[str, Any], level: int) -> Call[Any]:
    argument = given.get("tag") or given.get("pattern") or b""
    message = [INVALIDATE, 0, kind, given.get("namespace", b""), argument, level, 0]
    return Call(message, TIMEOUT_AT[INVALIDATE], None, read_applied, False, True)


def _configure(requests: Requests, given: Mapping[str, Any]) -> Call[Any]:
    name = given.get("namespace", b"").decode()
    call = requests.of_namespace(name).configure(given["settings"], level=LEVELS[given["level"]])
    call.decode = _version_of
    return call


def _version_of(reply: Any, default: Any, wall_ms: int) -> int:
    version: int = read_report(reply, default, wall_ms)["version"]
    return version


def in_bulk(call: Call[Any]) -> Call[Any] | None:
    """Return the first attempt of a plain set or delete as a WRITE_MANY, and make the call its retry."""
    if call.attempts or not call.repeatable:
        return None
    key, payload = call.message[2], (call.message[3], call.message[4])
    many = pack(call, [key], {key: payload}, field_of(call.message, "operation_id"))
    (call.message,) = single_writes(many.message)
    return many


def out_of_bulk(reply: Any) -> Any:
    """Return the reply to a WRITE_MANY as that to its only key. A client retries after a refusal of the whole."""
    if reply[0] == ERROR:
        return [ERROR, reply[1], Overloaded.code, reply[3]] if reply[2] == InvalidRequest.code else reply
    return [ERROR, reply[1], *reply[2][0][1:]] if reply[2] else [DONE, reply[1], True]

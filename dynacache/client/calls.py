"""One operation, from its wire message to its result.

A `Call` is one mutable object for the operation's whole life, which costs a third as much as separate request, attempt
and result objects. Single operations, pipelines and bulk operations are all lists of calls.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, Generic, NoReturn, TypeVar

import attrs

from dynacache.client.results import Decoder, MergeFailed, Reply
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.common.parsing import Address
from dynacache.common.wire.messages import CALL, DONE, ERROR, GET, GET_HITS, INVALIDATE, SET, WRITE_MANY
from dynacache.common.wire.requests import (
    OPERATION_ID_AT,
    REQUESTS,
    RESULT_AT,
    TIMEOUT_AT,
    Retry,
    copies_of_set,
    field_of,
    only_reads,
    position,
)
from dynacache.errors import DynacacheError, ProtocolError, UncertainError

ResultT = TypeVar("ResultT", covariant=True)

BATCH_LIMIT_CALLS: Final = 1024
"""The most calls that one caller has in flight. A longer pipeline is sent in several batches."""
BATCH_LIMIT_BYTES: Final = 4 * 1024 * 1024
"""The most payload bytes in one batch. A single larger value is a batch of its own."""
PAYLOAD_AT: Final = position(SET, "payload")
DECODING_ERRORS: Final = (ProtocolError, AttributeError, IndexError, TypeError, ValueError)
_ARGUMENTS_AT: Final = position(CALL, "arguments")
_NUMBER: Final = struct.Struct(">I")


@attrs.define(eq=False)
class Call(Generic[ResultT]):
    """An operation and its outcome. It is finished when it has a reply other than ERROR, or a final ``error``."""

    message: list[Any]
    timeout_position: int
    """The position of the timeout in the message; 0 if it has none."""
    key: bytes | None
    """The key to route by; None for any node."""
    decode: Decoder
    repeatable: bool
    """Whether it is safe to apply twice."""
    changes: bool
    """Whether it may write."""
    timeout_s: float | None = None
    """None for the client's timeout."""
    staleness_s: float = 0.0
    """How old the answer to a read may be."""
    default: Any = None
    needs_first_owner: bool = False
    """The result of this read is kept or decides a write, so a client with a zone does not read it locally."""
    address: Address | None = None
    """The only node to ask; None for the best one."""
    once: bool = False
    """Never retried."""
    partition: int | None = None
    """The partition to route by, for a call without a key."""
    hurried: bool = False
    """The caller can do without it, so after a refusal it is retried at once, and about once for each node."""

    spread: int = 0
    """How many of the key's owners to skip, in rotation."""
    deadline_s: float = 0.0
    """Monotonic seconds; set when the call starts."""
    sent_s: float = 0.0
    """When the current attempt began."""
    attempts: int = 0
    tried: tuple[Endpoint, ...] = ()
    """Endpoints that failed this call; others are preferred."""
    endpoint: Endpoint | None = None
    """Where the current attempt goes."""
    reply: Reply | None = None
    error: DynacacheError | None = None
    uncertain: DynacacheError | None = None
    """The error of the first attempt of unknown outcome, to report if no later attempt succeeds."""
    waiter: Any = None
    """What the shell waits on."""
    patient: bool = False
    """This attempt gets all the remaining time, because a retry would break the order on its key."""
    may_lower_level: bool = False
    """If too few replicas are reachable, it is retried at level ``one``."""
    seeks_owners: bool = False
    """Its last attempt was refused by a node that has lost most owners of the key."""
    awaits_ping: bool = False
    """One of those owners may be reachable from here, which a ping is about to show."""
    busy_refusals: int = 0
    """How often a node has refused it as busy. That does not count as an attempt."""
    outwaits_busy: bool = False
    """It is part of a bulk load, so a busy refusal restarts its timeout."""
    passed_over: Endpoint | None = None
    """The key's first owner, if the first attempt of this read at ``one`` has avoided it."""

    @property
    def failed(self) -> bool:
        """Whether the current attempt ended without a result."""
        return self.reply is None or self.reply[0] == ERROR

    def put(self, field: str, value: Any) -> None:
        """Set a field of the message. Omitted fields before it become None, which stands for their default."""
        message = self.message
        at = REQUESTS[self.message[0]].at[field]
        message += [None] * (at + 1 - len(message))
        message[at] = value

    def for_keys(self, keys: list[bytes]) -> "list[Call[ResultT]]":
        """Return a copy of this new read for each of some keys. Copying costs half as much as building."""
        (kind, _, _, *fields) = self.message
        timeout_at = self.timeout_position
        decode = self.decode
        timeout_s = self.timeout_s
        staleness_s = self.staleness_s
        default = self.default
        first = self.needs_first_owner
        return [
            Call([kind, 0, key, *fields], timeout_at, key, decode, True, False, timeout_s, staleness_s, default, first)
            for key in keys
        ]

    def for_values(self, keys: list[bytes], payloads: Iterable[tuple[int, bytes]]) -> "list[Call[ResultT]]":
        """Return a copy of this new, repeatable set for each key, with its (payload flags, payload).

        Each copy's operation id is this call's, followed by a number.
        """
        timeout_at = self.timeout_position
        decode = self.decode
        timeout_s = self.timeout_s
        ids = map(self.message[OPERATION_ID_AT[SET]].__add__, map(_NUMBER.pack, range(len(keys))))
        rows = zip(copies_of_set(self.message, keys, payloads, ids), keys, strict=True)
        return [Call(message, timeout_at, key, decode, True, True, timeout_s) for message, key in rows]

    def result(self, wall_ms: int) -> ResultT:
        """Return the decoded reply, or raise the call's error. ``wall_ms`` is this machine's clock."""
        if self.error is not None:
            raise self.error
        assert self.reply is not None
        try:
            result: ResultT = self.decode(self.reply, self.default, wall_ms)
        except DECODING_ERRORS as error:
            raise_undecodable(self.reply, error, is_write=self.changes)
        return result


def raise_undecodable(reply: Reply, error: Exception, *, is_write: bool) -> NoReturn:
    """Raise a decoder's error as a ProtocolError for a read, and as an UncertainError for a write."""
    if isinstance(error, MergeFailed):
        raise error.error from error.error.__cause__
    if not isinstance(error, ProtocolError):
        kind = UncertainError if is_write else ProtocolError
        raise kind(f"malformed reply of kind {reply[0]!r}: {error}") from error
    if not is_write:
        raise error
    if error.payload is None or (reply[0] == DONE and not reply[RESULT_AT]):
        raise UncertainError(str(error)) from error
    applied = UncertainError(f"the operation was applied, but the value it returned is unreadable: {error}")
    applied.payload = error.payload
    applied.payloads = error.payloads or (error.payload,)
    raise applied from error


def call_of(message: list[Any], key: bytes | None, decode: Decoder, timeout_s: float | None = None) -> Call[Any]:
    """Return the call of a message, with the retry rule of its row in the request table."""
    kind = message[0]
    row = REQUESTS[message[0]]
    repeatable = row.retry is Retry.ALWAYS or (row.retry is Retry.WITH_ID and bool(field_of(message, "operation_id")))
    reads = only_reads(message)
    return Call(message, TIMEOUT_AT.get(kind, 0), key, decode, repeatable or reads, row.writes and not reads, timeout_s)


def chunks(calls: Sequence[Call[Any]]) -> Iterable[Sequence[Call[Any]]]:
    """Split calls into consecutive batches within the limits.

    An invalidation can affect any key, so it never shares a batch with other kinds of call.
    """
    if 0 < len(calls) <= BATCH_LIMIT_CALLS:
        kind = calls[0].message[0]
        if kind in (GET, GET_HITS) and {call.message[0] for call in calls} == {kind}:
            return (calls,)
        if kind == SET:
            sizes = [len(call.message[PAYLOAD_AT]) for call in calls if call.message[0] == SET]
            if len(sizes) == len(calls) and sum(sizes) <= BATCH_LIMIT_BYTES:
                return (calls,)
    return _split(calls)


def _split(calls: Sequence[Call[Any]]) -> Iterator[Sequence[Call[Any]]]:
    batch: list[Call[Any]] = []
    batch_bytes = 0
    invalidating = False
    for call in calls:
        size = _payload_bytes(call)
        invalidates = call.message[0] == INVALIDATE
        if batch and (
            len(batch) == BATCH_LIMIT_CALLS or batch_bytes + size > BATCH_LIMIT_BYTES or invalidates != invalidating
        ):
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(call)
        batch_bytes += size
        invalidating = invalidates
    if batch:
        yield batch


def _payload_bytes(call: Call[Any]) -> int:
    message = call.message
    if message[0] == CALL:
        given = message[_ARGUMENTS_AT]
        return sum([len(part) for each in given if type(each) is list for part in each if type(part) is bytes])
    if message[0] == WRITE_MANY:
        return sum(map(len, (field_of(message, "values") or ())[1::2]))
    return len(message[PAYLOAD_AT]) if message[0] == SET else 0

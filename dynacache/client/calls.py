"""One operation from the caller to its end: what is asked, and its fate.

What: a `Call` holds a wire message (its request id and timeout are filled in at each attempt), what routing, retries
and decoding need to know of it, and then what became of it. `chunks` cuts many calls into batches of bounded size.

Invariant: ``repeatable`` is true only for what may be applied twice without anyone noticing. A call has ended when
``reply`` is a reply other than ERROR, or ``error`` is set by `client/retries.py`.

Why: one mutable slotted object for a call's whole life costs a third of separate request, attempt and result objects,
and pipelines, batches and single operations are all lists of it.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, Generic, TypeVar

import attrs

from dynacache.client.endpoints import Endpoint
from dynacache.client.results import Decoder, Reply
from dynacache.errors import DynacacheError, ProtocolError, UncertainError
from dynacache.parsing import Address
from dynacache.wire.messages import CALL, DELETE, ERROR, INVALIDATE, SET

__all__ = ["BATCH_LIMIT_BYTES", "BATCH_LIMIT_CALLS", "OPERATION_ID_AT", "Call", "chunks"]

ResultT = TypeVar("ResultT", covariant=True)

BATCH_LIMIT_CALLS: Final = 1024
"""Calls that one caller has under way at a time; a longer pipeline is sent in several batches."""
BATCH_LIMIT_BYTES: Final = 4 * 1024 * 1024
"""Payload bytes of one such batch; a single larger value is a batch of its own."""
OPERATION_ID_AT: Final = {SET: 11, DELETE: 8}
"""The position of the operation id, by message kind."""


@attrs.define(eq=False)
class Call(Generic[ResultT]):
    """An operation and its fate."""

    message: list[Any]
    timeout_position: int
    """Where the message carries its timeout; 0 for messages without one."""
    key: bytes | None
    """Decides which nodes are asked first; None for whichever node."""
    decode: Decoder
    repeatable: bool
    changes: bool
    """Whether it may change anything; an unknown fate of one that does must be told."""
    timeout_s: float | None = None
    """The caller's own; None for the client's."""
    spread: bool = False
    """Any owner will do."""
    default: Any = None
    address: Address | None = None
    """The only node to ask; None for the best one."""
    once: bool = False
    """Never tried again: whoever asks does that himself."""
    partition: int | None = None
    """Decides which nodes are asked first where no key does."""

    deadline_s: float = 0.0
    """Monotonic seconds; set when the call starts."""
    attempts: int = 0
    tried: tuple[Endpoint, ...] = ()
    """Endpoints that failed this call; others are preferred."""
    endpoint: Endpoint | None = None
    """Where the present attempt goes."""
    reply: Reply | None = None
    error: DynacacheError | None = None
    uncertain: DynacacheError | None = None
    """The first attempt of unknown fate: if no later one succeeds, this is what the caller must hear."""
    waiter: Any = None
    """What the shell waits on."""
    patient: bool = False
    """This attempt gets all the remaining time, because a retry would break the order on its key."""

    @property
    def failed(self) -> bool:
        """Whether the present attempt ended without a result."""
        return self.reply is None or self.reply[0] == ERROR

    def result(self, wall_ms: int) -> ResultT:
        """The decoded answer, given this machine's clock; raises what the call ended with.

        An answer that cannot be understood is a ProtocolError for a read; of a write, nobody knows what became.
        """
        if self.error is not None:
            raise self.error
        assert self.reply is not None
        try:
            result: ResultT = self.decode(self.reply, self.default, wall_ms)
        except (AttributeError, IndexError, ProtocolError, TypeError, ValueError) as error:
            kind = UncertainError if self.changes else ProtocolError
            text = (
                str(error)
                if isinstance(error, ProtocolError)
                else f"malformed reply of kind {self.reply[0]!r}: {error}"
            )
            raise kind(text) from error
        return result


def chunks(calls: Sequence[Call[Any]]) -> Iterator[Sequence[Call[Any]]]:
    """Split calls into consecutive batches within the limits.

    An invalidation can affect any key, so it never shares a batch with other kinds of call.
    """
    batch: list[Call[Any]] = []
    batch_bytes, invalidating = 0, False
    for call in calls:
        size, invalidates = _payload_bytes(call), call.message[0] == INVALIDATE
        if batch and (
            len(batch) == BATCH_LIMIT_CALLS or batch_bytes + size > BATCH_LIMIT_BYTES or invalidates != invalidating
        ):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(call)
        batch_bytes += size
        invalidating = invalidates
    if batch:
        yield batch


def _payload_bytes(call: Call[Any]) -> int:
    message = call.message
    if message[0] == CALL:
        return sum([len(part) for given in message[4] if type(given) is list for part in given if type(part) is bytes])
    return len(message[4]) if message[0] == SET else 0

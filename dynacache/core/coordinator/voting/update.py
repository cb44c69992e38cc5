"""The state of one operation in a transaction, and its result."""

from collections.abc import Sequence
from typing import NamedTuple

import attrs

from dynacache.core.coordinator.request.parse import Request
from dynacache.core.datatypes.members import Operate
from dynacache.core.datatypes.reading import View
from dynacache.core.events import ConnectionId, Message
from dynacache.core.versioning.collections.deltas import joined
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import Context
from dynacache.core.versioning.records.fill_tokens import FillToken
from dynacache.types import WriteCondition


@attrs.define(eq=False)
class Update:
    """One operation, and the working copy of its key."""

    request: Request
    partition: int
    context: Context | None = None
    """The version that the request carries."""
    fill: FillToken | None = None
    rest: Operate | None = None
    """The remaining work of a collection operation that runs in slices."""
    time: int = 0
    """The timestamp of its version; 0 for the clock's next one."""
    ttl_time: int = 0
    """The date of a TTL change that is being repeated (``checked_writes``); 0 for a new one."""

    # The key before the operation
    held: bytes | None = None
    """The working copy before this operation."""
    record: bytes | None = None
    """The result of the quorum read, if any. ``Operations.decode_current`` merges the working copy into it."""
    view: View | None = None
    """The decoded ``record``."""
    is_read: bool = False
    """Other replicas were read."""
    blind: bool = False
    """Too few replicas answered the read."""
    lacks_owners: bool = False
    """Most owners are lost (``lone_owner``)."""
    evicted: int = 0
    """The newest timestamp that a replica may have evicted."""
    unsettled: int = 0
    """The timestamp up to which another replica may still hold what the read treated as gone."""
    is_own: bool = False
    """The transaction has written all that the key holds, so no other replica knows more."""
    skips_ttl_read: bool = False
    """It changes the TTL without a read."""

    # The key after the operation
    latest: bytes | None = None
    """The working copy after this operation, if it changed it."""
    stored: bytes | None = None
    """The working copy, if any operation so far has changed it."""
    sent: list[bytes] = attrs.field(factory=list)
    """The records that replicate those changes."""
    needs_ttl_check: bool = False
    """One of those changes has skipped its read, so the replicas must check it (``write.addition_checks``)."""
    follows_add: bool = False
    """It only changes the TTL of a key that the transaction has added."""
    unchanged: bytes | None = None
    """The version that a watched key will show, if it is not its record's (``watches``)."""

    @property
    def found(self) -> bool:
        """Whether the key has a value."""
        return self.view is not None and self.view.found

    @property
    def is_added(self) -> bool:
        """Whether the key holds what an ``add`` of the transaction has stored."""
        return self.follows_add or (self.latest is not None and self.request.condition == WriteCondition.IF_ABSENT)


@attrs.define(eq=False)
class OperationResult:
    """The result of an operation."""

    stored: bytes | None
    """The new local record; None to keep the current one."""
    replicated: bytes | None
    """The record or delta for the other replicas; None if nothing changed."""
    reply: Message
    rest: Operate | None = None
    """The work that is left for the next slice."""
    spares_value: bool = False
    """Whether it is a delete that left the current value in place."""


class Additions(NamedTuple):
    """The writes to one key that a transaction has stored, as their correction needs them (``checked_writes``)."""

    before: bytes | None
    """The coordinator's record before them."""
    requests: Sequence[tuple[ConnectionId, Request]]


def as_one_record(sent: list[bytes], stored: bytes | None) -> bytes:
    """Return one record that replicates all changes to a key, given their records and the last working copy."""
    if len(sent) == 1:
        return sent[0]
    assert stored is not None, "only the first record may change nothing"
    return joined(sent) if all(map(packed.is_partial, sent)) else packed.wire(stored)

"""Repeats a TTL change that was made without a read, after a replica has reported a write that it did not cover.

The addition that carried the change first reaches its level. Then the key is read and the change is repeated, and only
then is the client answered. Any failure is uncertain, because a client that retried would add twice.

Later requests on the key do not wait for this, so the repeat must not undo them. It takes the latest expiry that the
coordinator knew when the report arrived, is dated at that moment, and yields to any change with a later date.
"""

from dynacache.coordinator.request.parse import Request
from dynacache.coordinator.transaction.acknowledgements import ITSELF
from dynacache.coordinator.transaction.transaction import Transaction, TransactionContext
from dynacache.coordinator.write.ttl_checks import date_of_ttl, intended_expiry_ms
from dynacache.coordinator.write.write import Answer, Write
from dynacache.errors import DynacacheError, Unconfirmed
from dynacache.events import Message
from dynacache.types import Level
from dynacache.versioning.layout import decode
from dynacache.wire.messages import DONE, ERROR, TOUCH
from dynacache.wire.requests import RID_AT


def repeat_ttl_change(context: TransactionContext, write: Write, conflict: bytes, timeout_ms: int) -> None:
    """Put a repeat of its TTL change between a write's quorum and its answer, unless the key was deleted since."""
    assert write.answer is not None
    key, written = write.payload
    current = context.local.store.peek(write.partition, key)
    expire_ms = intended_expiry_ms(written, current, conflict, context.local.issuer)
    if expire_ms is not None:
        repeat = _Repeat(context, key, write.partition, timeout_ms, expire_ms, write.answer)
        write.answer = ITSELF, (DONE, context.acknowledgements.expect(repeat.start), True)


class _Repeat(Transaction):
    """A touch that sends the answer of the addition."""

    def __init__(
        self, context: TransactionContext, key: bytes, partition: int, timeout_ms: int, expire_ms: int, answer: Answer
    ) -> None:
        connection, reply = answer
        super().__init__(context, connection, reply[RID_AT], key, partition, Level.QUORUM, timeout_ms)
        self.expire_ms = expire_ms
        self.answer = answer
        self.ttl_time = context.turn.timestamp()

    def start(self, outcome: Message) -> bool:
        """Go on, given the outcome of the addition's replication."""
        kind, _, *fields = outcome
        if kind == ERROR:
            self.context.turn.effects.send(self.connection, (ERROR, self.rid, *fields))
        else:
            self.context.turn.at_end(self.run)
        return True

    def shares_read(self, update: object) -> bool:
        """The read must begin after the report."""
        return False

    def operate(self) -> None:
        ttl_ms = max(1, self.expire_ms - self.context.turn.now_ms) if self.expire_ms else 0
        update = self.load(Request(TOUCH, self.rid, self.key, self.level, self.timeout_ms, ttl_ms=ttl_ms))
        update.ttl_time = self.ttl_time
        self.context.operations.decode_current(update)
        versions = () if update.record is None else decode(update.record).dots.values()
        if all(date_of_ttl(version) <= self.ttl_time for version in versions):
            self.apply(update)
        self.replicate(self.store(), self.answer)

    def fail(self, error: DynacacheError) -> None:
        super().fail(Unconfirmed(f"the write was applied, but its TTL may not have been: {error}"))

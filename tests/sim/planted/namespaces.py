"""Planted bugs in key events, memory shares, tags, sliding TTLs and writes after an invalidation."""

from collections.abc import Callable
from typing import Any

from dynacache.common.namespaces.names import qualify
from dynacache.common.versioning.attachments import value_start
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.wire.messages import DONE
from dynacache.core.coordinator.push.key_events import KeyEvents, Subscription
from dynacache.core.coordinator.push.subscriptions import Batch
from dynacache.core.coordinator.upkeep.sliding_ttl import SlidingTtls, sliding_ttl_of
from dynacache.core.coordinator.write.writer import PlainSet, Writer
from dynacache.core.node.services.reporters import Reporters
from dynacache.core.storage.cleanup import Cleanup
from dynacache.core.storage.invalidation import Invalidation
from dynacache.core.storage.memory.admission import RoomMaker
from dynacache.core.storage.store import Store
from dynacache.core.versioning.records.packed import SLIDING, TAGGED
from sim.checkers.i35_reported_expiries import PREFIX
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

__all__ = ["BUGS"]

_STRICT = 3
_ALL = 4
_AHEAD_MS = 60_000


def _uncounted(original: Callable[..., Batch]) -> Callable[..., Batch]:
    def batch(self: Subscription, *given: Any) -> Batch:
        return original(self, *given)._replace(lost=0)

    return batch


def _noted_only(original: Callable[..., None]) -> Callable[..., None]:
    return lambda self, ticket: self.turn.effects.send(ticket.connection, (DONE, ticket.message[1], True))


def _endless(original: Callable[..., None]) -> Callable[..., None]:
    def add(self: Subscription, event: Any) -> None:
        limit, self.limit_count = self.limit_count, 1_000_000
        original(self, event)
        self.limit_count = limit

    return add


def _heard_by_all(original: Callable[..., None]) -> Callable[..., None]:
    return lambda self, partition, key, change: self.emit(change, key)


def _nothing(original: Callable[..., Any]) -> Callable[..., int]:
    return lambda *_: 0


def _untagged(original: Callable[..., None]) -> Callable[..., None]:
    def write(self: Writer, connection: int, plain: PlainSet, *given: Any) -> None:
        rid, key, partition, route, flags, payload, *rest = plain
        value = flags, payload
        if flags & TAGGED and not flags & SLIDING and self.local.store.peek(partition, key) is not None:
            value = flags & ~TAGGED, payload[value_start(flags, payload, 0) :]
        original(self, connection, (rid, key, partition, route, *value, *rest), *given)

    return write


def _haunt(store: Store, shard: int, key: bytes) -> None:
    store.add_ghost(shard, (store.index.fingerprint(key), timestamp_at(store.now_ms + _AHEAD_MS), 0, 0))


def _haunted(original: Callable[..., None]) -> Callable[..., None]:
    def bury(self: Any, shard: int, key: bytes, left: bytes | None) -> None:
        original(self, shard, key, left)
        _haunt(self._store, shard, key)

    return bury


def _all_haunted(original: Callable[..., None]) -> Callable[..., None]:
    def bury(self: Any, entries: list[Any], records: list[bytes]) -> None:
        original(self, entries, records)
        for _, _, shard, key, _ in entries:
            _haunt(self._store, shard, key)

    return bury


def _without_maximum(original: Callable[..., int]) -> Callable[..., int]:
    def renewed_expiry_ms(self: SlidingTtls, key: bytes, record: bytes) -> int:
        ttl_ms, expire_ms = sliding_ttl_of(record)
        now_ms = self.turn.now_ms
        return now_ms + ttl_ms if now_ms < expire_ms < now_ms + ttl_ms - ttl_ms // 8 else 0

    return renewed_expiry_ms


def _follow(script: Script, **given: Any) -> None:
    script.at(0.0, OperationKind.SUBSCRIBE, key=b"", prefix=b"", changes=15, **given)


def _slow_subscriber() -> Scenario:
    """Values are written faster than a subscriber asks for events."""
    script = Script.of(subscribers=1, event_queue_limit=3, subscriber_pause_s=2.0)
    _follow(script)
    for step in range(30):
        script.set(1.0 + step / 10, key=b"k%d" % (step % 5))
    return script.scenario(6.0)


def _leaving_subscriber() -> Scenario:
    """The only subscriber unsubscribes and subscribes again."""
    script = Script.of(subscribers=1)
    _follow(script, lasts_s=1.0)
    script.set(0.5)
    return script.scenario(4.0)


def _expiring_late() -> Scenario:
    """Values expire on an idle cluster that has a subscriber."""
    script = Script.of(subscribers=1)
    _follow(script)
    for step in range(6):
        script.set(1.0 + step / 10, key=b"k%d" % step, ttl_s=9.0, level=_ALL)
    return script.scenario(2.0)


def _expiring_in_a_restart() -> Scenario:
    """Values expire all the time, while a node stops, returns empty and refills."""
    script = Script.of(subscribers=1, partition_count=16)
    _follow(script)
    for step in range(60):
        script.set(1.0 + step / 100, key=b"%b%d" % (PREFIX, step), ttl_s=1.0 + step / 3, level=_ALL)
    script.fault(3.0, "stop", node="n2", within_s=5.0, down_s=1.0)
    return script.scenario(24.0)


def _greedy() -> Scenario:
    """A namespace with a tenth of the memory is given more than that, while there is room."""
    script = Script.of(storage_limit_bytes=140_000, partition_count=16)
    script.at(0.3, OperationKind.CONFIGURE, key=b"", level=_ALL, namespace=b"s1", settings={"memory_share": 0.1})
    for step in range(12):
        script.set(1.0 + step / 20, key=qualify("s1", b"k%d" % step), size=4_000)
    return script.scenario(7.0)


def _overwritten() -> Scenario:
    """Tagged values are written again with their tags, and then invalidated."""
    script = Script.of(exchange_interval_s=1.0, direct_writes=False)
    keys = [b"k%d" % number for number in range(6)]
    for at_s in (0.5, 1.0):
        for step, key in enumerate(keys):
            script.set(at_s + step / 50, key=key, tags=[b"a"])
    script.at(1.5, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    for step, key in enumerate(keys):
        script.get(2.5 + step / 20, key=key, level=_STRICT)
    return script.scenario(4.0)


def _written_after() -> Scenario:
    """Keys whose values were invalidated are written again."""
    script = Script.of(exchange_interval_s=1.0, confirm_s=0.2, young_ms=500)
    keys = [b"k%d" % number for number in range(6)]
    for step, key in enumerate(keys):
        script.set(0.5 + step / 50, key=key, level=_ALL, tags=[b"a"])
    script.at(1.5, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    for step, key in enumerate(keys):
        script.set(4.0 + step / 5, key=key, level=_STRICT, tags=[b"a"])
        script.get(4.05 + step / 5, key=key, level=_STRICT)  # before anti-entropy evicts it, which excuses a miss
    return script.scenario(6.0)


def _maximum_lowered() -> Scenario:
    """A namespace gets a maximum TTL while it holds sliding values with longer ones. They are read later."""
    script = Script.of()
    for step in range(4):
        script.set(0.5 + step / 50, key=b"k%d" % step, level=_ALL, ttl_s=30.0, sliding=True)
    script.at(1.0, OperationKind.CONFIGURE, key=b"", level=_ALL, settings={"maximum_ttl_ms": 4_000})
    for step in range(4):
        script.get(9.0 + step / 50, key=b"k%d" % step, level=_STRICT)
    return script.scenario(11.0)


BUGS = (
    Bug(
        "events lost silently", "I17",
        "a subscriber whose queue ran over is sent what is left as if it were all",
        (Patch(Subscription, "batch", _uncounted),), _slow_subscriber,
    ),
    Bug(
        "a closed subscription keeps its place", "I17",
        "a node keeps queueing events for a subscription that was closed",
        (Patch(KeyEvents, "unsubscribe", _noted_only),), _leaving_subscriber,
    ),
    Bug(
        "nothing is dropped for a slow subscriber", "I10",
        "all that a subscriber has not asked for yet is kept",
        (Patch(Subscription, "add", _endless),), _slow_subscriber,
    ),
    Bug(
        "every owner tells of an expiry", "I17",
        "every owner reports an expiry to its subscribers",
        (Patch(KeyEvents, "gone", _heard_by_all),), _expiring_late,
    ),
    Bug(
        "muted partitions are not taken over", "I35",
        "the other owners leave expiries to a first owner that is still refilling",
        (Patch(Reporters, "handle", _nothing),), _expiring_in_a_restart,
    ),
    Bug(
        "group share not enforced", "I10",
        "a namespace takes what memory there is, whatever its share",
        (Patch(RoomMaker, "_keep_share", _nothing), Patch(Cleanup, "_trim_groups", _nothing)), _greedy,
    ),
    Bug(
        "tag dropped on overwrite", "I3",
        "a value that replaces another is stored without its tags",
        (Patch(Writer, "set", _untagged),), _overwritten,
    ),
    Bug(
        "ghost of an invalidated entry blocks a newer one", "I21",
        "the sweep leaves ghosts that are newer than what is written next",
        (Patch(Invalidation, "_reduce", _haunted), Patch(Invalidation, "_remove_plain", _all_haunted)), _written_after,
    ),
    Bug(
        "sliding renewal beyond the maximum", "I3",
        "a read renews a sliding TTL in full, whatever maximum its namespace has now",
        (Patch(SlidingTtls, "_renewed_expiry_ms", _without_maximum),), _maximum_lowered,
    ),
)  # fmt: skip
"""Bugs in the guarantees of namespaces."""

"""The change hook reports every change with its cause."""

from collections.abc import Callable

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.marker_names import FLUSH
from dynacache.core.storage.changes import Cause, departures
from dynacache.core.storage.engine import Engine
from dynacache.core.versioning.records.packed import strip_local
from dynacache.errors import OutOfMemory
from dynacache.types import KeyChange
from tests.core.storage.builders import START_MS, Mirror, engine_of, tombstone, value

KEY = b"key"
LATER_MS = START_MS + 10_000


def flush(engine: Engine) -> None:
    engine.invalidation.markers.raise_to(FLUSH, b"", b"", START_MS + 1 << 16)
    engine.invalidation.schedule_sweep()


def delete(engine: Engine) -> None:
    engine.put(1, KEY, tombstone(old=engine.peek(1, KEY)))


STEPS: dict[str, tuple[Callable[[Engine], object], list[Cause], list[KeyChange]]] = {
    "overwrite": (lambda e: e.put(1, KEY, value(old=e.peek(1, KEY))), [Cause.WRITE], []),
    "overwrite after expiry": (lambda e: e.put(1, KEY, value(now_ms=LATER_MS)), [Cause.WRITE], [KeyChange.EXPIRE]),
    "delete": (delete, [Cause.WRITE], []),
    "write over a tombstone": (lambda e: (delete(e), e.put(1, KEY, value())), [Cause.WRITE] * 2, []),
    "merge": (lambda e: e.merge(1, KEY, strip_local(value(issuer=ActorIssuer(9))), START_MS), [Cause.MERGE], []),
    "merge of the same": (lambda e: e.merge(1, KEY, strip_local(e.peek(1, KEY)), START_MS), [], []),
    "expire": (lambda e: e.cleanup.collect(LATER_MS), [Cause.EXPIRE], [KeyChange.EXPIRE]),
    "evict": (lambda e: e.evictor.evict_one(), [Cause.EVICT], [KeyChange.EVICT]),
    "evict as outdated": (lambda e: e.absence.evict(1, KEY), [Cause.EVICT], [KeyChange.EVICT]),
    "evict a tombstone": (lambda e: (delete(e), e.absence.evict_tombstone(1, KEY)), [Cause.WRITE, Cause.EVICT], []),
    "invalidate on read": (lambda e: (flush(e), e.get(1, KEY, START_MS)), [Cause.INVALIDATE], []),
    "invalidate by sweep": (lambda e: (flush(e), e.cleanup.collect(START_MS)), [Cause.INVALIDATE], []),
    "invalidate on arrival": (lambda e: (flush(e), e.put(1, KEY, value())), [Cause.INVALIDATE], []),
    "reap": (lambda e: (delete(e), e.cleanup.collect(START_MS + 10**9)), [Cause.WRITE, Cause.REAP], []),
    "discard": (lambda e: e.replica.discard_older(1, LATER_MS), [Cause.DISCARD], []),
    "remove": (lambda e: e.store.remove(1, KEY), [Cause.REMOVE], []),
    "clear": (lambda e: e.replica.clear(1), [Cause.CLEAR], []),
}


@pytest.mark.parametrize("name", STEPS)
def test_each_change_has_its_cause_and_its_key_event(name: str) -> None:
    step, causes, expected_events = STEPS[name]
    engine, events = engine_of(), []
    mirror = Mirror(engine)
    engine.store.listen("events", departures(lambda partition, key, change: events.append(change)))
    engine.put(1, KEY, value(ttl_ms=1_000))
    step(engine)
    mirror.check()
    assert (mirror.causes[1:], events) == (causes, expected_events)


def test_a_refused_write_is_not_reported() -> None:
    engine = engine_of(limit_bytes=100_000, eviction="noeviction")
    mirror = Mirror(engine)
    with pytest.raises(OutOfMemory):
        engine.put(1, KEY, value(200_000))
    assert mirror.causes == []


def test_removing_one_listener_leaves_the_others() -> None:
    engine, heard = engine_of(), []
    mirror = Mirror(engine)
    engine.store.listen("other", lambda *change: heard.append(change))
    engine.put(1, KEY, value())
    engine.store.listen("other", None)
    engine.store.remove(1, KEY)
    assert (len(heard), mirror.causes) == (1, [Cause.WRITE, Cause.REMOVE])

"""Sessions at the coordinator: one copy answers if it has exactly what the session saw last, else a strict quorum does.

What: a request of a session brings a mark (``versioning.marks``). ``follow`` takes its time into this node's clock,
``level_for`` chooses the level of a read, ``mark_of`` makes the mark that goes back with the answer.

Invariant: what a session is given, or has written, is held by a quorum of the owners at that moment, or is the very
version that it was given last. So any later read at the strict quorum meets it or something newer, whether the session
remembers the key or not, and the session never goes back. The node keeps nothing of a session.

Why the clock: a coordinator that lacks what the session has read writes beside it and not over it, and of two such
versions the later one shows. And whoever was told that a value has expired must not find it alive where a clock is
behind. (Invariant I7.)
"""

from typing import Final

from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.turn import Turn
from dynacache.errors import SessionAhead
from dynacache.types import Level
from dynacache.versioning import packed
from dynacache.versioning.marks import make_mark, parse_mark

__all__ = ["FLAG_MARK", "follow", "has_seen", "level_for", "mark_of"]

FLAG_MARK: Final = 256
"""Answer a read with a mark: beside the flags of ``wire.messages``, where no client can set it."""


def follow(turn: Turn, mark: bytes) -> int:
    """Let this node's clock be no earlier than what a session has seen, and return the digest of the version it saw.

    Raises ``SessionAhead`` where that is further ahead than clocks may differ.
    """
    time, digest = parse_mark(mark)
    if not turn.clock.observe(time, turn.wall_ms):
        ahead_ms = (time >> 16) - turn.wall_ms
        raise SessionAhead(f"the session has seen a time {ahead_ms} ms ahead of this node's clock; ask another one")
    turn.now_ms = max(turn.now_ms, turn.clock.last >> 16)
    return digest


def level_for(local: LocalStore, route: Route, partition: int, key: bytes, digest: int, level: int) -> int:
    """Return level one if this node's copy is the very version that the session saw, else the level asked for."""
    local.turn.counters.session_reads += 1
    if not digest or not route.complete:
        return level
    record = local.store.get(partition, key, local.turn.now_ms)
    if record is None or packed.version_digest(record) != digest:
        return level
    local.turn.counters.session_reads_alone += 1
    return Level.ONE


def has_seen(held: bytes, mark: bytes) -> bool:
    """Tell whether a held record is the very version that a session saw last. A change of a collection or a counter
    begins with a read where it is not: what the session has seen and this copy lacks could not be taken out of it, and
    what the session had replaced would count again."""
    return packed.version_digest(held) == parse_mark(mark)[1]


def mark_of(turn: Turn, record: bytes | None) -> bytes:
    """Return the mark of an answer that showed, or wrote, this record (None: nothing)."""
    if record is None:
        return make_mark(turn.clock.last)
    time: int = packed.HEADER.unpack_from(record)[5]
    return make_mark(max(turn.clock.last, time), packed.version_digest(record))

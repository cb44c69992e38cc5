"""Read-your-writes and monotonic reads for sessions. The node keeps no session state.

Each request carries a mark (``versioning.marks``) with the session's latest timestamp and the digest of the version
it last saw. The local replica answers alone if it has exactly that version. Otherwise a strict quorum answers, which
intersects the quorum that holds whatever the session has read or written.

The node's clock follows the mark, so that a session's write wins over what it has read, and a value that it saw
expire stays expired on a node whose clock is behind.
"""

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.versioning.marks import make_mark, parse_mark
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.runtime.turn import Turn
from dynacache.core.versioning.records import packed
from dynacache.errors import SessionAhead
from dynacache.types import Level


def follow(turn: Turn, mark: bytes) -> int:
    """Advance the clock to a mark's timestamp and return its digest. Raises ``SessionAhead`` beyond the clock skew."""
    time, digest = parse_mark(mark)
    if not turn.clock.observe(time, turn.wall_ms):
        ahead_ms = milliseconds(time) - turn.wall_ms
        raise SessionAhead(f"the session is {ahead_ms} ms ahead of this node's clock; try another node")
    turn.now_ms = max(turn.now_ms, milliseconds(turn.clock.last))
    return digest


def level_for(local: LocalStore, answers_alone: bool, partition: int, key: bytes, digest: int, level: int) -> int:
    """Return level one if the local replica may answer and has the version that the session saw, or ``level``."""
    local.turn.counters.session_reads += 1
    if not digest or not answers_alone:
        return level
    record = local.store.get(partition, key, local.turn.now_ms)
    if record is None or packed.version_digest(record) != digest:
        return level
    local.turn.counters.session_reads_alone += 1
    return Level.ONE


def has_seen(record: bytes, mark: bytes) -> bool:
    """Return whether a record is the version that a session saw last.

    If not, an update of a collection or counter reads a quorum first, to apply on top of what the session has seen.
    """
    _, digest = parse_mark(mark)
    return packed.version_digest(record) == digest


def mark_of(turn: Turn, record: bytes | None) -> bytes:
    """Return the mark for a reply that returns or wrote ``record``."""
    if record is None:
        return make_mark(turn.clock.last)
    time = max(turn.clock.last, packed.time_of(record))
    return make_mark(time, packed.version_digest(record))

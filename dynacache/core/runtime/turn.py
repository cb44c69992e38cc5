"""The current turn of a node: its time, and the output collected so far.

All parts of a node see the same instant during one turn. Replies to a negative connection id belong to a forwarded
request; the node sends them to that peer inside ``FORWARD_REPLY``.

A part with work to do asks to be called (``at_end``, ``call_at``), so that idle parts cost a turn nothing. A request
that takes several turns is a job instead (``runtime.jobs``).

A bug ends only the piece of work that raised it. Work for one request fails that request (``fail_after``). Other work
runs through ``attempt``, and ``node.health.orphans`` answers the requests that it leaves behind.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

import attrs

from dynacache.common.namespaces.names import NAME_AT, NAME_LENGTH_AT, namespace_prefix
from dynacache.common.versioning.hybrid_clock import HybridClock
from dynacache.common.wire import lost_owners
from dynacache.common.wire.limits import Limit, TooLarge, subject_of
from dynacache.common.wire.messages import ERROR, VALUE_LIMIT_BYTES
from dynacache.core.events import ConnectionId, Effects, Note, Received
from dynacache.core.runtime.bugs import BugLog
from dynacache.core.runtime.counters import Counters
from dynacache.core.runtime.misses import MissHistory
from dynacache.core.runtime.node_state import NodeState
from dynacache.core.runtime.sync_waiters import SyncWaiters
from dynacache.errors import DynacacheError, InvalidRequest, NotEnoughReplicas, UnavailableError, UncertainError
from dynacache.types import NodeId

T = TypeVar("T")

NO_CLIENT: Final = 0
"""The connection id of background work. Replies to it are discarded."""


@attrs.define(eq=False)
class Turn:
    """One object per node, advanced by ``Node.handle``."""

    clock: HybridClock
    now_s: float
    """Monotonic time."""
    now_ms: int
    """The hybrid clock in milliseconds, which expiry times are compared with."""
    wall_ms: int
    """This machine's wall clock, which bounds the timestamps accepted from peers."""
    state: NodeState = attrs.field(factory=NodeState)
    effects: Effects = attrs.field(factory=Effects)
    counters: Counters = attrs.field(factory=Counters)
    errors_by_type: Counter[str] = attrs.field(factory=Counter)
    received: Sequence[Received] = ()
    """The messages of this turn, while they are being served."""
    reply_bytes: int = 0
    """Bytes of values read for clients in this turn."""
    sliding: Final[dict[bytes, bytes]] = attrs.field(factory=dict)
    """Records with a sliding TTL that were read in this turn, by key."""
    misses: MissHistory = attrs.field(factory=MissHistory)
    named_hits: Final[defaultdict[bytes, int]] = attrs.field(factory=lambda: defaultdict(int))
    """The latest of ``counters.hits``, by namespace prefix. The others were in the default namespace."""
    value_limit_bytes: int = VALUE_LIMIT_BYTES
    """The largest value or collection that clients may write through this node."""
    on_limit: Callable[[Limit, str | None, bytes], None] = lambda limit, namespace, key: None
    """Reports to operators that a request has met a limit."""
    endings: Final[dict[Callable[[], None], None]] = attrs.field(factory=dict)
    """The callbacks of ``at_end``, in order."""
    node_id: NodeId = ""
    raises_bugs: bool = True
    """Let ``report_bug`` raise, as the simulator and tests want. The server turns it off."""
    bugs: BugLog = attrs.field(factory=BugLog)
    after_bug: Callable[[], None] = lambda: None
    alarm_s: float = math.inf
    """The earliest time that ``call_at`` was given."""
    due_s: float = -math.inf
    """Until then the node looks at no timers but those of requests in flight."""
    sync_waiters: SyncWaiters = attrs.field(factory=SyncWaiters)
    _alarms: dict[Callable[[], None], float] = attrs.field(factory=dict)

    def at_end(self, work: Callable[[], None]) -> None:
        """Call ``work`` once after this turn's messages and timers, before its writes, reads and forwards are sent."""
        self.endings[work] = None

    def run_endings(self) -> None:
        """Do the work that was left for the end of the turn."""
        endings = list(self.endings)
        self.endings.clear()
        for work in endings:
            self.attempt(work)

    def call_at(self, due_s: float, work: Callable[[], None]) -> None:
        """Call ``work`` once, in the first turn at or after a monotonic time. Of several times the earliest counts."""
        self._alarms[work] = min(due_s, self._alarms.get(work, math.inf))
        self.alarm_s = min(self.alarm_s, due_s)
        self.wake_by(due_s)

    def wake_by(self, due_s: float) -> None:
        """Report that a timer was set, or moved to an earlier time."""
        self.due_s = min(self.due_s, due_s)

    def run_alarms(self) -> None:
        """Do the work that is due."""
        due = [work for work, due_s in self._alarms.items() if due_s <= self.now_s]
        for work in due:
            del self._alarms[work]
        self.alarm_s = min(self._alarms.values(), default=math.inf)
        for work in due:
            self.attempt(work)

    def timestamp(self) -> int:
        """Issue the next hybrid timestamp."""
        self.clock.last += 1
        return self.clock.last

    def fail(self, connection: ConnectionId, rid: int, error: DynacacheError) -> None:
        """Answer a client with an error."""
        if isinstance(error, TooLarge):
            self.count_limit(error.limit, error.key)
            error = InvalidRequest(str(error.with_traceback(None)))
        self.counters.errors += 1
        self.errors_by_type[type(error).__name__] += 1
        self.counters.unavailable += isinstance(error, UnavailableError)
        if isinstance(error, NotEnoughReplicas) and error.are_owners_lost:
            self.effects.send(connection, lost_owners.reply_for(rid, error))
        else:
            self.effects.send(connection, (ERROR, rid, error.code, str(error)))
        error.__traceback__ = None  # an error that was kept and then raised forms a cycle with its frames

    def count_limit(self, limit: Limit, key: bytes) -> None:
        """Report that a request on a qualified key has met a limit. The key is empty if it is not known."""
        self.on_limit(limit, *subject_of(key))

    def note(self, event: str, level: str = "info", **fields: object) -> None:
        """Emit a log event."""
        self.effects.others.append(Note(event, fields, level))

    # Reads

    def count_hit(self, key: bytes) -> None:
        """Count a read that has found a value."""
        self.counters.hits += 1
        if not key[0]:
            self.named_hits[key[: NAME_AT + key[NAME_LENGTH_AT]]] += 1

    def count_hits(self, keys: list[bytes]) -> None:
        """As `count_hit` for each key."""
        if not keys:
            return
        lowest = min(keys)
        if lowest[0]:
            self.counters.hits += len(keys)
        elif max(keys).startswith(head := namespace_prefix(lowest)):
            self.counters.hits += len(keys)
            self.named_hits[head] += len(keys)
        else:
            for key in keys:
                self.count_hit(key)

    def count_miss(self, key: bytes, level: int, reason: int, answers: NodeId | dict[NodeId, str]) -> None:
        """Count a read that has found no value. ``misses.Miss`` describes the answers."""
        self.counters.misses += 1
        self.misses.fresh.append((key, self.now_ms, level, reason, self.node_id, answers))

    # Bugs

    def attempt(self, work: Callable[..., T], *arguments: Any) -> T | None:
        """Do work that should raise nothing. If it does, report the bug and return None."""
        try:
            return work(*arguments)
        except Exception as error:
            self.report_bug(error)
            return None

    def fail_after(self, error: Exception, connection: ConnectionId, rid: int, **fields: object) -> None:
        """Answer a request whose work has raised. If it gets another answer later, the first one counts."""
        self.fail(connection, rid, self.error_for(error, **fields))

    def error_for(self, error: Exception, **fields: object) -> DynacacheError:
        """Return the error that a client gets for an exception. A bug is reported, and makes the outcome unknown."""
        if isinstance(error, DynacacheError):
            return error
        self.report_bug(error, **fields)
        return UncertainError(f"{self.internal_error()}: {type(error).__name__}")

    def internal_error(self) -> UncertainError:
        """Return the error for a request that a bug has hit."""
        return UncertainError(f"internal error, see the log of node {self.node_id}")

    def report_bug(self, error: Exception, **fields: object) -> None:
        """Log and count an exception that no valid or invalid message should cause."""
        if self.raises_bugs:
            raise error
        self.record_bug(error, **fields)

    def record_bug(self, error: Exception, **fields: object) -> None:
        """As ``report_bug``, but never raise."""
        if described := self.bugs.add(error, self.now_s):
            self.effects.others.append(Note("message.failed", described | fields, "error"))
        self.after_bug()

"""A single node core in this process, with virtual time and no sockets.

Measuring the core's own CPU time makes results independent of other load on the machine.
"""

import gc
import time
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import attrs
import msgpack

from dynacache.cluster.bootstrap.core import Birth, Born, Joined
from dynacache.cluster.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.config import Config, StorageSettings
from dynacache.events import Connected, Message
from dynacache.node import Node
from dynacache.types import Instant, Role

__all__ = ["START_MS", "CoreNode", "still"]

START_MS = 1_700_000_000_000
"""The wall clock when a node starts."""

_NAME = "n1"
_CLIENT = 7
_BASE_BYTES = 256 * 2**20
_BUDGET_BYTES = 400


@attrs.define(eq=False)
class CoreNode:
    """A node, and its clock."""

    node: Node
    now_s: float = 1.0

    @classmethod
    def with_room_for(cls, entries: int) -> "CoreNode":
        """Return a node with one client connection and enough memory for this many small entries."""
        storage = StorageSettings(limit_bytes=_BASE_BYTES + entries * _BUDGET_BYTES)
        entry = MemberEntry(_NAME, 1, 1, MemberState.NORMAL, "", 1, _NAME, 1)
        table = MemberTable.of(b"b" * 16, 1024, 1, [entry])
        birth = Birth(node_id=_NAME, incarnation=1, host=_NAME, port=1, founders=1, join_timeout_s=1.0)
        assert isinstance(birth.outcome, Born)
        birth.outcome = Joined(birth.outcome.record, table, entry)
        node = Node(Config(storage=storage), _NAME, 1, birth, table, True, Random(1), Instant(0.0, START_MS))
        node.handle(Instant(0.5, START_MS), [], [Connected(_CLIENT, Role.CLIENT, None, False)])
        return cls(node)

    @property
    def now_ms(self) -> int:
        """The wall clock."""
        return START_MS + int(self.now_s * 1000)

    def turn(self, *messages: Message) -> tuple[list[Message], float, float]:
        """Let the node take one turn; return its answers, and its wall and processor time in milliseconds."""
        instant = Instant(self.now_s, self.now_ms)
        received = [(_CLIENT, [msgpack.unpackb(msgpack.packb(each)) for each in messages])] if messages else []
        wall, cpu = time.perf_counter_ns(), time.thread_time_ns()
        effects = self.node.handle(instant, received)
        taken, taken_cpu = time.perf_counter_ns() - wall, time.thread_time_ns() - cpu
        return effects.sends.get(_CLIENT, []), taken / 1e6, taken_cpu / 1e6

    def pass_time(self) -> None:
        """Go to the node's next deadline."""
        self.now_s = max(self.now_s + 0.0001, self.node.next_deadline())

    def settle(self) -> None:
        """Finish pending background cleanup."""
        while self.node.engine.collect(self.node.turn.now_ms, 10_000) >= 10_000:
            pass


@contextmanager
def still() -> Iterator[None]:
    """Disable the garbage collector within the block."""
    was_enabled, was_frozen = gc.isenabled(), gc.get_freeze_count()
    gc.collect()
    gc.freeze()
    gc.disable()
    try:
        yield
    finally:
        if not was_frozen:
            gc.unfreeze()
        if was_enabled:
            gc.enable()

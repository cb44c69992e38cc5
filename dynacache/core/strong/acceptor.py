"""The acceptor: promises ballots and stores the accepted state of each register.

A ballot is bytes that compare in order: epoch, counter, proposer and sequence number. A proposer that has won a ballot
owns the following sequence numbers too, so it can write again without a prepare.

A register's name is the scan cursor of its key, which groups registers by partition. Dropping a register raises the
*floor*, the promise for all names without one, so that a delayed accept cannot bring back an old value.
"""

import struct
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

import attrs
import msgpack

from dynacache.core.runtime.durable_tables import DurableTable, DurableTables
from dynacache.core.strong.configuration import Configuration
from dynacache.core.strong.state import State, summary
from dynacache.types import NodeId

PREPARE, ACCEPT, QUERY, LIST, DROP = range(5)
BALLOT: Final = struct.Struct(">QQ8sQ")
BALLOT_BYTES: Final = BALLOT.size
NO_BALLOT: Final = bytes(BALLOT_BYTES)
STATE_AT: Final = 2 * BALLOT_BYTES
"""A stored register is its promised ballot, its accepted ballot and its state."""
KEY_AT: Final = 5
"""A name is one byte of form, four of partition, and the key."""
LOCK_FORM: Final = b"\x02"
END: Final = b"\xff"
"""Sorts after every name."""
PAGE_COUNT: Final = 256
"""Registers in one message."""

_LOOKED_LIMIT: Final = 2_048
_OVERHEAD_BYTES: Final = 200
"""Object headers and dictionary slots of one register."""


@attrs.define(eq=False)
class Acceptor:
    """The registers of one node. Its answers may be sent only once its changes are durable."""

    node_id: NodeId
    cluster_id: bytes
    generation: int
    """The incarnation of the process that first used these registers."""
    durable: DurableTables
    configuration: Configuration | None = attrs.field(default=None, init=False)
    used_bytes: int = attrs.field(default=0, init=False)
    values: Counter[bytes] = attrs.field(factory=Counter, init=False)
    sizes: Counter[bytes] = attrs.field(factory=Counter, init=False)
    """Keys with a value, and bytes, by namespace."""
    forgotten_ms: int = attrs.field(default=0, init=False)
    """Deletes of keys up to this time may have left no register here. It is not stored."""
    registers: DurableTable = attrs.field(init=False)
    _identity: DurableTable = attrs.field(init=False)
    _floor: bytes = attrs.field(default=NO_BALLOT, init=False)
    _buckets: dict[bytes, dict[bytes, None]] = attrs.field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        """Resume as the acceptor on disk if nothing of it is missing. Otherwise start as a new one.

        Even a damaged disk tells that there is a configuration, so that a single node does not silently start empty.
        """
        self.registers = self.durable.table("strong")
        self._identity = self.durable.table("strong.identity")
        for name, register in self.registers.entries.items():
            self._account(name, b"", register)
        saved = msgpack.unpackb(self._identity.entries.get(b"", b"\xc0"))
        is_own = saved is not None and saved[:2] == [self.node_id, self.cluster_id]
        if is_own and saved[4]:
            self.configuration = Configuration.from_wire(saved[4])
        if is_own and self.durable.is_intact:
            self.generation, self._floor = saved[2:4]
            return
        self._clear()
        if saved is not None:
            self.save()

    def save(self) -> None:
        """Record the identity, the floor and the configuration."""
        wire = self.configuration and self.configuration.to_wire()
        self._identity.put(b"", msgpack.packb([self.node_id, self.cluster_id, self.generation, self._floor, wire]))

    def adopt(self, configuration: Configuration) -> None:
        """Move to a later epoch. The registers are kept only if this acceptor has been a member all along."""
        identity = self.node_id, self.generation
        if self.configuration is None or self.configuration.member(*identity) != configuration.member(*identity):
            self._clear()
        self.configuration = configuration
        self.save()

    def serves(self, epoch: int, generation: int) -> bool:
        """Return whether a request is meant for this acceptor in its current epoch."""
        return generation == self.generation and epoch == (self.configuration.epoch if self.configuration else 0)

    def answer(self, phase: int, items: Any) -> Any:
        """Handle one request. A refusal of a ballot is a list that holds the higher promise."""
        if phase == ACCEPT:
            return [self.accept(*item) for item in items]
        if phase == QUERY:
            entries = self.registers.entries
            return [entries.get(name, b"")[BALLOT_BYTES:] or NO_BALLOT for name in items]
        if phase == PREPARE:
            return [self.prepare(*item) for item in items]
        if phase == LIST:
            after, before, prefix, live_only = items
            return self.page(after, before, lambda name, register: _is_listed(name, register, prefix, live_only))
        if phase == DROP:
            return self.drop(items)
        raise ValueError(f"unknown phase {phase!r}")

    def prepare(self, name: bytes, ballot: bytes) -> bytes | list[bytes]:
        """Promise a ballot, and return the accepted ballot and state."""
        held = self.registers.entries.get(name, b"")
        promised = held[:BALLOT_BYTES] or self._floor
        if ballot <= promised or len(ballot) != BALLOT_BYTES:
            return [promised]
        accepted = held[BALLOT_BYTES:] or NO_BALLOT
        self._put(name, held, ballot + accepted)
        return accepted

    def accept(self, name: bytes, ballot: bytes, state: bytes) -> list[bytes] | None:
        """Store a state unless a higher ballot was promised."""
        held = self.registers.entries.get(name, b"")
        promised = held[:BALLOT_BYTES] or self._floor
        if ballot < promised or len(ballot) != BALLOT_BYTES:
            return [promised]
        self._put(name, held, ballot + ballot + state)
        return None

    def drop(self, items: list[tuple[bytes, bytes]]) -> bool:
        """Forget registers. Every acceptor has accepted their absence at the given ballots."""
        for name, ballot in items:
            held = self.registers.entries.get(name, b"")
            if held[:STATE_AT] == ballot + ballot:
                self._floor = max(self._floor, ballot)
                if name[:1] != LOCK_FORM and (state := State.unpack(held[STATE_AT:])).version:
                    self.forgotten_ms = max(self.forgotten_ms, state.changed_ms)
                self._remove(name)
        self.save()
        return True

    def page(self, after: bytes, before: bytes, is_wanted: Callable[[bytes, bytes], bool]) -> tuple[list[bytes], bytes]:
        """Return some wanted names between two others in order, and the last one examined, or ``before``."""
        entries = self.registers.entries
        first = after[:KEY_AT]
        looked = 0
        found: list[bytes] = []
        for bucket in sorted([bucket for bucket in self._buckets if first <= bucket < before]):
            for name in sorted([name for name in self._buckets[bucket] if name > after]):
                looked += 1
                if is_wanted(name, entries[name]):
                    found.append(name)
                if len(found) == PAGE_COUNT or looked == _LOOKED_LIMIT:
                    return found, name
        return found, before

    def _put(self, name: bytes, held: bytes, register: bytes) -> None:
        if len(held) != len(register) or held[STATE_AT : STATE_AT + 1] != register[STATE_AT : STATE_AT + 1]:
            self._account(name, held, register)
        self.registers.put(name, register)

    def _remove(self, name: bytes) -> None:
        self._account(name, self.registers.entries[name], b"")
        self.registers.delete(name)

    def _clear(self) -> None:
        for name in list(self.registers.entries):
            self._remove(name)

    def _account(self, name: bytes, held: bytes, register: bytes) -> None:
        """Update the index and the totals for a changed register. Empty bytes mean none."""
        grown = len(register) - len(held)
        if not held:
            grown += len(name) + _OVERHEAD_BYTES
            self._buckets.setdefault(name[:KEY_AT], {})[name] = None
        elif not register:
            grown -= len(name) + _OVERHEAD_BYTES
            del self._buckets[name[:KEY_AT]][name]
        self.used_bytes += grown
        if name and name[:1] != LOCK_FORM:
            namespace = name[KEY_AT + 2 : KEY_AT + 2 + name[KEY_AT + 1]]
            self.values[namespace] += summary(register, STATE_AT)[0] - summary(held, STATE_AT)[0]
            self.sizes[namespace] += grown
            if not self.sizes[namespace]:
                del self.values[namespace], self.sizes[namespace]


def _is_listed(name: bytes, register: bytes, prefix: bytes, live_only: bool) -> bool:
    return name.startswith(prefix, KEY_AT) and (not live_only or summary(register, STATE_AT)[0])

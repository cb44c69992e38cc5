"""Gives a decided write one winner, however many nodes take themselves for its coordinator.

**Goal.** A write is *decided* if it depends on what its keys hold: it has a condition, returns the previous value,
pops, or belongs to a transaction that reads. Of two such writes on a key, one must see the other, in any network
fault. The winner's value stays, and a write that was refused leaves nothing.

**Rule.** A majority of the owners vote, and the coordinator stores last. It computes the change, *blocks* the keys,
which is its own vote, and proposes the change to the other owners. An owner votes by storing it, and only if it has
nothing that the coordinator has missed (``write.votes``). Fallback nodes have no vote. Two majorities share an owner,
which has voted for the second write only because that one had seen the first. Of three owners, one vote makes a
majority, so no read, hint or repair ever meets the copy of a loser.

**States.** ``ballots`` sends a proposal and counts its votes.

========== ======================================= ===================================================================
State      When                                    What happens
========== ======================================= ===================================================================
Gathering  Until the end of the turn               Other writes on its keys join it, and build on its changes. So a
                                                   hot key is not limited to one write for each round trip.
Sent       Until its outcome is known              Other writes on its keys wait. Reads see the state before it. An
                                                   owner that objects may be asked again (``appeals``).
Won        A majority has voted for it.            The coordinator stores it and answers.
Lost       No owner has stored it.                 Its transactions read the keys in dispute, and run again.
Unknown    Some answers are missing.               Its writes are uncertain. The coordinator then votes only for later
                                                   ones, which win against it if it was stored.
========== ======================================= ===================================================================

A proposal keeps its transactions in order if they run again (``Transaction.predecessors``). A large one is proposed
by itself (``sliced``).
"""

from collections.abc import Callable, Iterable
from functools import partial
from random import Random
from typing import Final, Protocol

import attrs

from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.voting.ballots import BASIS_BYTES, Ballot, Ballots, Content, Outcome, Sent
from dynacache.core.coordinator.voting.update import Update, as_one_record
from dynacache.core.coordinator.write.group import GROUP_LIMIT_BYTES, WRITE_BYTES
from dynacache.core.coordinator.write.threats import follows_directly
from dynacache.core.coordinator.write.votes import Basis, digest_of
from dynacache.core.coordinator.write.write import Answer
from dynacache.core.runtime.routes import Route
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError, Unconfirmed

_BACKOFF_S: Final = 0.004
"""The shortest step by which the pause after a loss grows."""


class Member(Protocol):
    """A transaction that is part of a proposal."""

    route: Route
    partition: int
    level: int
    timeout_ms: int
    began_at: int
    losses: int
    copies: dict[bytes, Update]
    events: list[tuple[int, bytes]]
    seen: dict[bytes, list[int]]

    def read_at(self, key: bytes) -> int:
        """Return when its quorum read of a key began, or 0."""

    def won(self) -> None:
        """Go on as after storing the changes."""

    def lost(self, objections: dict[bytes, list[int]], to_read: Iterable[bytes]) -> None:
        """Prepare to read some keys and run again."""

    def resume(self) -> None:
        """Run again."""

    def abandoned(self, error: DynacacheError) -> None:
        """Answer with an error, because its changes may or may not have been stored."""

    def fail(self, error: DynacacheError) -> None:
        """Answer with an error."""


@attrs.define(eq=False)
class _HeldKey:
    """One key of a proposal."""

    first_member: Member
    before: bytes | None
    """What the store had when the key was taken."""
    read_at: int = 0
    seen: list[int] = attrs.field(factory=list)
    """The digests of other owners' records that ``before`` includes."""
    stored: bytes | None = None
    """The working copy, if a member has changed it."""
    sent: list[bytes] = attrs.field(factory=list)
    with_sets: bytes | None = None
    """``before`` with the plain sets that have followed it since, if any. They count as later than the proposal."""


class Proposal:
    """The changes of some transactions of one partition, which block their keys."""

    may_appeal = True

    def __init__(self, ballots: Ballots, random: Random, first: Member) -> None:
        self._local = ballots.local
        self._random = random
        self._keys: dict[bytes, _HeldKey] = {}
        self._size_bytes = 0
        self.ballot = Ballot(
            ballots,
            self,
            first.route,
            first.partition,
            level=first.level,
            began_at=first.began_at,
            timeout_ms=first.timeout_ms,
        )
        self.members: list[Member] = []
        self.waiters: list[Callable[[], None]] = []
        """Called when it releases its keys."""
        self.answers: list[Answer] = []
        """The members add their replies when they have won."""

    @property
    def partition(self) -> int:
        """The partition of its keys."""
        return self.ballot.partition

    @property
    def is_open(self) -> bool:
        """Whether its outcome is still to come."""
        return self.ballot.is_open

    @property
    def has_lost(self) -> bool:
        """Whether it has ended, and no owner has stored it."""
        return self.ballot.outcome is Outcome.LOST

    def promoted(self) -> "Proposal":
        """Return itself. A direct add (``direct.first_writes``) puts a proposal in its own place."""
        return self

    def continue_direct_add(self, key: bytes, before: bytes | None, sent: Sent | None) -> None:
        """Take the place of a direct add on its only key, which may have changed since."""
        self._keys[key].before = before
        if sent is not None:
            self.ballot.mark_sent(sent, self.content_to_send())

    # Gathering

    def admits(self, member: Member) -> bool:
        """Return whether a transaction may join."""
        ballot = self.ballot
        is_alike = member.level == ballot.level and member.partition == ballot.partition
        return is_alike and not ballot.sent_at and self._size_bytes <= GROUP_LIMIT_BYTES

    def is_current(self, key: bytes) -> bool:
        """Return whether no other node's write has changed a held key, so that a transaction may build on its copy."""
        return self._local.store.peek(self.ballot.partition, key) == self._keys[key].before

    def changed_copy(self, key: bytes) -> bytes | None:
        """Return the working copy of a key, or None unless a member has changed it."""
        held = self._keys.get(key)
        return None if held is None else held.stored

    def add(self, member: Member) -> None:
        """Take a transaction's keys and changes."""
        local = self._local
        self.members.append(member)
        self.ballot.ballots.on_joined(member)
        self.ballot.timeout_ms = max(self.ballot.timeout_ms, member.timeout_ms)
        for key, update in member.copies.items():
            held = self._keys.get(key)
            if held is None:
                held = self._keys[key] = _HeldKey(member, local.store.peek(member.partition, key))
                local.proposed[key] = self
            held.read_at = max(held.read_at, member.read_at(key))
            held.seen += [digest for digest in member.seen.get(key, ()) if digest not in held.seen]
            if update.sent and (update.stored or held.stored):
                held.stored = update.stored or held.stored
                held.sent += update.sent
                self._size_bytes += sum(map(len, update.sent)) + WRITE_BYTES

    def content_to_send(self) -> Content:
        """Return what the owners vote on. One that has objected may lack what a delta needs."""
        bases = []
        payload: list[bytes] = []
        size_bytes = 0
        for key, held in self._keys.items():
            basis = Basis.of(key, self._local.valid(key, held.before), held.read_at, held.seen)
            bases.append(basis)
            size_bytes += len(key) + BASIS_BYTES
            if held.stored is not None:
                record = packed.wire(held.stored) if held.seen else as_one_record(held.sent, held.stored)
                payload += key, record
                size_bytes += len(key) + len(record)
        return Content(bases, payload, size_bytes)

    # Appeals

    def note_set(self, key: bytes, record: bytes) -> None:
        """Note a plain set or delete that another coordinator replicates to a held key (``write.threats``).

        Its caller still waits for the first owner, unless that lags. If it follows a write that this node lacks, that
        may be a decided one.
        """
        cluster = self.ballot.ballots.cluster
        held = self._keys[key]
        known = held.with_sets or held.before
        is_awaited = self.ballot.quorum.route.readers[0] == cluster.node_id
        if is_awaited and follows_directly(record, known):
            held.with_sets = record if known is None else packed.merge(record, packed.strip_local(known))

    def revised_bases(self, read_at: dict[bytes, int]) -> list[Basis] | None:
        """Return the bases after some keys were read, or None if a key has a write that the proposal had to see."""
        local = self._local
        is_lagging = self.ballot.ballots.cluster.is_lagging
        bases = []
        for key, held in self._keys.items():
            known = held.before if is_lagging else held.with_sets or held.before
            digest = digest_of(local.valid(key, local.store.peek(self.partition, key)))
            if digest != digest_of(local.valid(key, known)):
                return None
            before = local.valid(key, held.before)
            bases.append(Basis.of(key, before, read_at.get(key, held.read_at), [*held.seen, digest]))
        return bases

    # The outcome

    def decided(self) -> None:
        """Release the keys, and let the members act on the outcome before any other write does."""
        ballot = self.ballot
        turn = ballot.ballots.turn
        for key in self._keys:
            if self._local.proposed.get(key) is self:  # after a bug, this is called again
                del self._local.proposed[key]
        work = self.waiters
        if ballot.outcome is Outcome.WON:
            self._commit()
        elif ballot.outcome is Outcome.UNKNOWN:
            self._abandon(ballot.timed_out())
        else:
            work = self._prepare_retries() + work
        ballot.close()
        for each in work:
            turn.attempt(each)

    def _commit(self) -> None:
        ballot = self.ballot
        turn = ballot.ballots.turn
        route = ballot.ballots.cluster.routes.route(ballot.partition)
        if not (route.is_owner and turn.state.clock_safe):
            ballot.abandon()
            self._abandon(Unconfirmed("the write was stored, but its coordinator no longer serves the key"))
            return
        records = []
        for key, held in self._keys.items():
            if held.stored is not None and (record := self._with_later_writes(key, held.stored, held.before)):
                records.append((key, record))
        try:  # it has won, so a lack of room no longer stops it
            self._local.put_all(route, ballot.partition, records, is_reserved=True)
        except DynacacheError as error:
            ballot.abandon()
            self._abandon(Unconfirmed(f"the write was stored, but not on its coordinator: {error}"))
            return
        for member in self.members:
            turn.attempt(member.won)
        ballot.finish(self.answers)

    def _with_later_writes(self, key: bytes, record: bytes, before: bytes | None) -> bytes | None:
        """Add what other coordinators have replicated since the key was taken."""
        local = self._local
        ballot = self.ballot
        held = local.store.peek(ballot.partition, key)
        if held is not None and held == before:
            return record
        return with_later_writes(local, ballot.partition, key, record, ballot.sent_at, local.valid(key, held))

    def _abandon(self, error: DynacacheError) -> None:
        for member in self.members:
            self.ballot.ballots.turn.attempt(member.abandoned, error)

    def _prepare_retries(self) -> list[Callable[[], None]]:
        """Return what to do now. Without an objection, two coordinators may have refused each other, so they pause."""
        ballot = self.ballot
        turn = ballot.ballots.turn
        try:
            ballot.check_loss()
        except DynacacheError as error:
            return [partial(member.fail, error) for member in self.members]
        disputed = [key for key in ballot.objections if key in self._keys]
        for member in self.members:
            member.lost(ballot.objections, [key for key in disputed if self._keys[key].first_member is member])
        if disputed:
            return [member.resume for member in self.members]
        due_s = turn.now_s + backoff_s(self._random, self.members[0].losses, 2 * ballot.elapsed_s)
        for member in self.members:
            turn.call_at(due_s, member.resume)
        return []


def backoff_s(generator: Random, losses: int, step_s: float) -> float:
    """Return a random pause after so many lost proposals, in which a rival's attempt can finish."""
    return max(_BACKOFF_S, step_s) * losses * generator.random()


def with_later_writes(
    local: LocalStore, partition: int, key: bytes, record: bytes, decided_at: int, held: bytes | None
) -> bytes | None:
    """Merge a working copy with the record that is ``held`` now. Return None if a later one was evicted or reaped."""
    if held is not None:
        return packed.merge(record, packed.strip_local(held))
    is_superseded = (local.store.absence.superseded_before(partition, key) or 0) > decided_at
    return None if is_superseded else record

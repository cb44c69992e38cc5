"""One node's member records, indexed so that periodic work does not grow with the cluster.

The *contacts* are the gossip targets: live members and those that died recently. Ring members are never forgotten,
because one side of a network partition would then stop looking for the other. Other members are forgotten after a day
down. There are at most `members_limit` records.
"""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Callable, Iterable, Iterator

import attrs

from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.state import Address, Liveness, Member

_DRAWS_PER_CONTACT = 8
"""Random draws tried for each wanted contact before fewer are returned."""


@attrs.define
class Roster:
    """All members by id, this node included."""

    _config: MembershipConfig
    own: Member
    live_count: int = 0
    ring_ids: frozenset[str] = frozenset()
    get: Callable[[str], Member | None] = attrs.field(init=False, repr=False, eq=False)
    """Return a node's record, if known. This is the dict's own method, for speed."""
    _members: dict[str, Member] = attrs.field(factory=dict)
    _by_address: dict[Address, str] = attrs.field(factory=dict)
    _contacts: list[str] = attrs.field(factory=list)
    _contact_index: dict[str, int] = attrs.field(factory=dict)
    _down_since_s: dict[str, float] = attrs.field(factory=dict)
    _to_forget: deque[tuple[float, str]] = attrs.field(factory=deque)

    def __attrs_post_init__(self) -> None:
        self.get = self._members.get
        self._members[self.own.node_id] = self.own
        self._by_address[self.own.address] = self.own.node_id
        self.live_count = 1 if self.own.is_live else 0

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._members.values())

    @property
    def is_full(self) -> bool:
        """Whether further members are refused."""
        return len(self._members) >= self._config.members_limit

    @property
    def contacts_count(self) -> int:
        """The number of gossip targets."""
        return len(self._contacts)

    def at(self, address: Address) -> Member | None:
        """Return the record of the node at an address, if known."""
        node_id = self._by_address.get(address)
        return None if node_id is None else self._members[node_id]

    def put(self, member: Member, now_s: float) -> None:
        """Store a record, which must be larger than the current one."""
        node_id = member.node_id
        known = self._members.get(node_id)
        is_live = member.is_live
        if known is None:
            assert not self.is_full
            self.live_count += is_live
            self._by_address[member.address] = node_id
        else:
            assert member.order_key > known.order_key
            self.live_count += is_live - known.is_live
            if member.host != known.host or member.port != known.port:
                self._move(node_id, known.address, member.address)
        self._members[node_id] = member
        if node_id == self.own.node_id:
            self.own = member
            return
        if is_live:
            self._down_since_s.pop(node_id, None)
        elif node_id not in self._down_since_s:
            self._down_since_s[node_id] = now_s
            self._to_forget.append((now_s + self._config.forget_after_s, node_id))
        if member.state is Liveness.LEFT:
            self._remove_contact(node_id)
        elif node_id not in self._contact_index:
            self._add_contact(node_id)

    def draw(self, random_source: random.Random, count: int, now_s: float) -> list[Member]:
        """Return up to `count` distinct random gossip targets."""
        if count >= len(self._contacts):
            everybody = random_source.sample(self._contacts, len(self._contacts))
            return [self._members[node_id] for node_id in everybody if self._is_contact(node_id, now_s)]
        chosen: dict[str, Member] = {}
        for _ in range(count * _DRAWS_PER_CONTACT):
            if len(chosen) >= count or not self._contacts:
                break
            node_id = self._contacts[random_source.randrange(len(self._contacts))]
            if self._is_contact(node_id, now_s):
                chosen[node_id] = self._members[node_id]
        return list(chosen.values())

    def draw_live(
        self, random_source: random.Random, count: int, now_s: float, wanted: Callable[[Member], bool]
    ) -> list[Member]:
        """Return up to `count` distinct random ALIVE members that are `wanted`."""
        drawn = self.draw(random_source, count * 2 + 2, now_s)
        return [member for member in drawn if member.state is Liveness.ALIVE and wanted(member)][:count]

    def down(self) -> list[Member]:
        """Return the members worth contacting again: DEAD ones, and those that stopped but stay in the ring."""
        members = [self._members[node_id] for node_id in self._down_since_s]
        return [member for member in members if member.state is Liveness.DEAD or member.stopped]

    def set_ring(self, node_ids: Iterable[str]) -> None:
        """Set the members that are never forgotten."""
        self.ring_ids = frozenset(node_ids)

    def forget_due(self, now_s: float) -> list[str]:
        """Forget the members that have been down for long enough, and return their ids."""
        forgotten: list[str] = []
        while self._to_forget and self._to_forget[0][0] <= now_s:
            node_id = self._to_forget.popleft()[1]
            since_s = self._down_since_s.get(node_id)
            if since_s is None:
                continue
            if node_id in self.ring_ids or since_s + self._config.forget_after_s > now_s:
                self._to_forget.append((now_s + self._config.forget_after_s, node_id))
                continue
            self._forget(node_id)
            forgotten.append(node_id)
        return forgotten

    def next_forget_s(self) -> float:
        """Return when `forget_due` has work, or infinity."""
        return self._to_forget[0][0] if self._to_forget else math.inf

    def _is_contact(self, node_id: str, now_s: float) -> bool:
        """Drop a contact that died too long ago, and return whether it remains."""
        since_s = self._down_since_s.get(node_id)
        if since_s is None or now_s - since_s <= self._config.gossip_to_dead_s:
            return True
        self._remove_contact(node_id)
        return False

    def _forget(self, node_id: str) -> None:
        member = self._members.pop(node_id)
        del self._down_since_s[node_id]
        if self._by_address.get(member.address) == node_id:
            del self._by_address[member.address]
        self._remove_contact(node_id)

    def _move(self, node_id: str, old: Address, new: Address) -> None:
        if self._by_address.get(old) == node_id:
            del self._by_address[old]
        self._by_address[new] = node_id

    def _add_contact(self, node_id: str) -> None:
        self._contact_index[node_id] = len(self._contacts)
        self._contacts.append(node_id)

    def _remove_contact(self, node_id: str) -> None:
        index = self._contact_index.pop(node_id, None)
        if index is None:
            return
        last = self._contacts.pop()
        if last != node_id:
            self._contacts[index] = last
            self._contact_index[last] = index

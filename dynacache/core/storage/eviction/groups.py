"""Eviction groups: which namespace gives up an entry when room is needed.

Each namespace with its own policy or ``memory_share`` is a group, identified by its key prefix. All other keys form the
default group. The group that is furthest above its fair share gives the victim, so policies never need to be compared.
A group with a ``memory_share`` evicts its own entries rather than exceed it. Its sorted views count toward both shares.

After a change of settings that gives entries another policy, ``tend`` walks the store and moves them to its queues.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from random import Random
from typing import Final

import attrs

from dynacache.common.namespaces.names import NAME_AT, NAME_LENGTH_AT
from dynacache.common.namespaces.settings import GROUPS_LIMIT
from dynacache.config.storage import EVICTION_POLICIES
from dynacache.core.storage.eviction.policy import READS_LIMIT, EvictionPolicy
from dynacache.core.storage.eviction.s3fifo import LFU, S3FIFO, S3Fifo
from dynacache.core.storage.eviction.sampling import Drawn, LeastRecentlyUsed, SoonestExpiry
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_LENGTH_AT, ENTRY_SEGMENT_AT
from dynacache.core.storage.memory.accounting import ENTRY_BYTES
from dynacache.core.storage.primitives import key_hash
from dynacache.core.storage.segments import WORK_BYTES_LOG, Entry
from dynacache.core.storage.tables import Table
from dynacache.core.storage.walks import advance
from dynacache.errors import InvalidOption

_LEAST_REST: Final = 0.05
_GROUP_CELLS_PART: Final = 16
"""An empty namespace has the cells of a store that is this many times smaller."""
_READMITTED_USES: Final = 3
_MOVE_COST: Final = 3


@attrs.frozen
class GroupSettings:
    """What sets a group apart. ``policy`` may be empty for the node's; ``memory_share`` 0 for none of its own."""

    prefix: bytes
    policy: str = ""
    memory_share: float = 0.0


@attrs.define(eq=False)
class Group:
    """A group at work."""

    settings: GroupSettings
    policy: EvictionPolicy
    view_bytes: int = 0
    """The memory of its collections' sorted views."""

    def room_bytes(self, share_bytes: float) -> float:
        """Return how much of a share the views leave to the entries.

        Entries keep at least as much as the views take. A view is larger than its collection, so sorting a collection
        never leaves it without room.
        """
        if not self.view_bytes or not self.policy.evicts:
            return share_bytes
        return max(share_bytes - self.view_bytes, min(self.view_bytes, share_bytes))


def make_policy(name: str, live: Table, random: Random, limit_bytes: int) -> EvictionPolicy:
    """Return a policy by its name. Raises InvalidOption."""
    if name == "lru":
        return LeastRecentlyUsed(live, random, limit_bytes)
    if name in ("s3fifo", "lfu"):
        return S3Fifo(live, limit_bytes, *(LFU if name == "lfu" else S3FIFO))
    if name in ("ttl", "random"):
        return SoonestExpiry(live, random) if name == "ttl" else Drawn(live, random)
    if name == "noeviction":
        return EvictionPolicy(live)
    raise InvalidOption(f"eviction: got {name!r}, expected one of {', '.join(EVICTION_POLICIES)}")


@attrs.define(eq=False)
class Groups:
    """All groups of a store. ``routed`` says that not every entry belongs to ``default``."""

    live: Table
    random: Random
    limit_bytes: int
    policy_name: str
    default: EvictionPolicy = attrs.field(init=False)
    routed: bool = attrs.field(init=False, default=False)
    on_reads_due: Callable[[], None] = attrs.field(init=False, default=lambda: None)
    """Called in the middle of a write or an eviction, when ``take_reads`` should follow soon."""

    _default: Group = attrs.field(init=False)
    _named: dict[bytes, Group] = attrs.field(init=False, factory=dict)
    _former: list[Group] = attrs.field(init=False, factory=list)
    """Groups that were replaced, and may still hold entries."""

    _moves: Iterator[int] | None = attrs.field(init=False, default=None)

    def __attrs_post_init__(self) -> None:
        self._default = self._make(GroupSettings(b"", self.policy_name))
        self.default = self._default.policy

    def _make(self, settings: GroupSettings) -> Group:
        policy = make_policy(settings.policy or self.policy_name, self.live, self.random, self.limit_bytes)
        policy.on_reads_due = self._reads_due
        if settings.prefix:
            policy.shrink(self.limit_bytes // _GROUP_CELLS_PART)
        return Group(settings, policy)

    def _reads_due(self) -> None:
        self.on_reads_due()

    # Which group a key belongs to.

    def policy_of(self, key: bytes) -> EvictionPolicy:
        """Return a key's policy."""
        return self._group_of(key).policy if self.routed else self.default

    def _group_of(self, key: bytes) -> Group:
        if key[:1] != b"\0" or len(key) < 2:
            return self._default
        return self._named.get(key[: NAME_AT + key[NAME_LENGTH_AT]], self._default)

    def change(
        self, policy_name: str, groups: Iterable[GroupSettings], may_hold: Callable[[bytes], bool] = lambda prefix: True
    ) -> None:
        """Set the default policy and the groups with settings of their own, the first ``GROUPS_LIMIT`` by prefix.

        Raises InvalidOption for an unknown policy. Held entries move in calls of ``tend``. ``may_hold`` returns False
        for a prefix that no entry has.
        """
        ordered = sorted(groups, key=lambda group: group.prefix)[:GROUPS_LIMIT]
        for name in (policy_name, *(group.policy or policy_name for group in ordered)):
            make_policy(name, self.live, self.random, 0)
        before = self.groups()
        old_name = self.policy_name
        self.policy_name = policy_name
        if policy_name != old_name:
            self._default = self._make(GroupSettings(b"", policy_name))
        named = {}
        for settings in ordered:
            held = self._named.get(settings.prefix)
            if held is not None and (held.settings.policy or old_name) == (settings.policy or policy_name):
                named[settings.prefix] = Group(settings, held.policy)
            else:
                named[settings.prefix] = self._make(settings)
        leaves_default = any(map(may_hold, named.keys() - self._named.keys()))
        self._named = named
        self.default = self._default.policy
        kept = {self.default, *(group.policy for group in named.values())}
        self._former = [group for group in before if group.policy not in kept and group.policy.count]
        has_moves = leaves_default or bool(self._former) or self._moves is not None
        self._moves = self._move_all() if has_moves and self.live.count else None
        self.routed = bool(named or self._moves)

    def charge_views(self, bytes_by_prefix: Mapping[bytes, int]) -> None:
        """Set the memory of each namespace's sorted views."""
        for group in self.groups():
            group.view_bytes = 0
        for prefix, size_bytes in bytes_by_prefix.items():
            self._named.get(prefix, self._default).view_bytes += size_bytes

    def tend(self, budget: int) -> int:
        """Move some entries to their new policies, and free the cells of empty groups; return the work done."""
        for group in self._named.values():
            group.policy.shrink(self.limit_bytes // _GROUP_CELLS_PART)
        if self._moves is None:
            return 0
        if (done := advance(self._moves, budget)) < budget:
            self._moves, self._former, self.routed = None, [], bool(self._named)
        return done

    def _move_all(self) -> Iterator[int]:
        live = self.live
        for shard in range(len(live.shards)):
            for key in live.walk(shard):
                policy = self.policy_of(key)
                entry = live.find(shard, key)
                if entry is None or entry[ENTRY_SEGMENT_AT].queue in (policy.main, policy.small):
                    yield 1
                else:
                    live.move(entry, policy.admit(key_hash(key), len(key) + entry[ENTRY_LENGTH_AT] + ENTRY_BYTES, True))
                    yield _MOVE_COST + (entry[ENTRY_LENGTH_AT] >> WORK_BYTES_LOG)

    # Which group gives a victim.

    def groups(self) -> list[Group]:
        """Return the groups that may have entries."""
        return [*self._former, self._default, *self._named.values()]

    def begin_search(self) -> None:
        """Start a series of ``victim`` calls."""
        for group in self.groups():
            group.policy.begin_search()

    def victim(self, spared: bytes | None, writer: EvictionPolicy | None) -> "Entry | None":
        """Return the entry that makes room for a group's write, or None if nothing may be evicted for it.

        A group that evicts nothing of its own gets room only from groups above their fair share.
        """
        for excess, group in self._by_excess():
            policy = group.policy
            if policy.count and (excess > 1 or writer is None or writer.evicts) and (entry := policy.victim(spared)):
                policy.count_turnover(len(entry[ENTRY_KEY_AT]) + entry[ENTRY_LENGTH_AT] + ENTRY_BYTES)
                return entry
        return None

    def _by_excess(self) -> list[tuple[float, Group]]:
        """Return every group with its bytes divided by its fair part of all, the greatest first."""
        groups = self.groups()
        total = sum(group.policy.entry_bytes + group.view_bytes for group in groups) or 1
        reserved = sum(group.settings.memory_share for group in groups)
        others = sum(not group.settings.memory_share for group in groups)
        rest = max(_LEAST_REST, 1 - reserved) / max(1, others)
        ranked = [
            (group.policy.entry_bytes / group.room_bytes(total * (group.settings.memory_share or rest)), place, group)
            for place, group in enumerate(groups)
        ]
        ranked.sort(key=lambda each: (-each[0], each[1]))
        return [(excess, group) for excess, _, group in ranked]

    def over_share(
        self, key: bytes, growth: int, entries_limit_bytes: float, *, counts_views: bool = True
    ) -> EvictionPolicy | None:
        """Return the policy of a key's group if ``growth`` more bytes take it beyond its share of the bytes that
        entries may have."""
        group = self._group_of(key)
        share = group.settings.memory_share
        share_bytes = share * entries_limit_bytes
        room_bytes = group.room_bytes(share_bytes) if counts_views else share_bytes
        if share and group.policy.entry_bytes + growth > room_bytes:
            return group.policy
        return None

    def above_share(self, entries_limit_bytes: int) -> EvictionPolicy | None:
        """Return the policy of a group that has more than its share, which may have become smaller, and may evict."""
        for group in self._named.values():
            share = group.settings.memory_share
            policy = group.policy
            is_above = share and policy.entry_bytes > group.room_bytes(share * entries_limit_bytes)
            if is_above and policy.evicts and policy.count:
                return policy
        return None

    def without_room(self, entries_limit_bytes: float) -> list[bytes]:
        """Return the prefixes of groups that have their whole share of so many bytes."""
        return [
            prefix
            for prefix, group in self._named.items()
            if group.settings.memory_share
            and group.policy.entry_bytes >= group.room_bytes(group.settings.memory_share * entries_limit_bytes)
        ]

    def take_reads(self) -> "list[tuple[bytes, deque[int]]]":
        """Return and forget which keys were sampled when read, by the prefix of their group."""
        found = []
        for group in self.groups():
            if group.policy.reads:
                found.append((group.settings.prefix, group.policy.reads))
                group.policy.reads = deque(maxlen=READS_LIMIT)
        return found

    def touch(self, prefix: bytes, hashes: Iterable[int]) -> None:
        """Count a use of a group's keys that were read on another replica."""
        self._named.get(prefix, self._default).policy.touch(hashes)

    def readmit(self, shard: int, key: bytes) -> None:
        """Treat an entry as one that has returned after its eviction and is popular, even if it left no ghost."""
        policy = self.policy_of(key)
        entry = self.live.find(shard, key)
        hashed = key_hash(key)
        if entry is not None and entry[ENTRY_SEGMENT_AT].queue is policy.small:
            self.live.move(entry, policy.main)
        policy.touch([hashed] * _READMITTED_USES)

    @property
    def is_moving(self) -> bool:
        """Whether some entries may still be with their former policies."""
        return self._moves is not None

    @property
    def evicts(self) -> bool:
        """Whether any group may ever evict."""
        return any(group.policy.evicts for group in self.groups())

    @property
    def evictable_bytes(self) -> int:
        """The bytes of all entries that may ever be evicted."""
        if not self.routed:
            return self.default.entry_bytes if self.default.evicts else 0
        return sum(group.policy.entry_bytes for group in self.groups() if group.policy.evicts)

    @property
    def size_bytes(self) -> int:
        """The memory of the cells of all policies."""
        return sum([len(group.policy.cells) for group in self.groups()])

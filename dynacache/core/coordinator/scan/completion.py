"""Completes a scan's page with the keys that this replica has evicted.

Replicas evict independently, and a read at ``one`` that meets an eviction asks the other owners. So does a scan: a node
that may have evicted keys of a partition adds those that the other owners list. An owner that does not answer is left
out, so such a page works wherever any other does.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import Any

import attrs

from dynacache.common.wire.cursors import pack_cursor, unpack_cursor
from dynacache.common.wire.messages import SCANNED
from dynacache.common.wire.partition_pages import PartitionPage, partition_pages, reached_count, stops_in
from dynacache.common.wire.requests import RID_AT
from dynacache.core.coordinator.request.ask_once import is_responsive
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.jobs import Event, Job
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.namespace_keys import live_record

Ask = Callable[[ConnectionId, list[int]], Event[Message]]
"""Asks a peer for its own keys in some partitions. The reply is empty if there is none."""


@attrs.define(eq=False)
class Completion:
    """Completes the pages of one request."""

    turn: Turn
    cluster: ClusterView
    store: Engine
    prefix: bytes
    """As the store names it."""
    stored: Callable[[bytes], bytes]
    """Returns the store's name for a listed key."""
    _flushed_at: int = attrs.field(init=False)
    _evicts: bool = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._flushed_at = self.store.invalidation.markers.flushed_at(self.prefix)
        self._evicts = self.store.groups.policy_of(self.prefix).evicts

    def is_needed(self, partition: int) -> bool:
        """Return whether another owner can add to this node's page of a partition."""
        if not self._evicts or self.store.absence.evicted_until(partition) <= self._flushed_at:
            return False
        route = self.cluster.routes.route(partition)
        return bool(route.sources) and self.cluster.lists_alone(route)

    def complete(self, listed: Sequence[int], own: Message, ask: Ask) -> Job[Message]:
        """Return this node's reply to a list of partitions with the others' keys. It ends where any has stopped."""
        reached = listed[: reached_count(own)]
        answers = [(asked, ask(peer, asked)) for peer, asked in self._by_peer(reached).items()]
        if not answers:
            return own
        others: dict[int, list[PartitionPage]] = {}
        for asked, answer in answers:
            if reply := (yield from answer.wait()):
                for partition, page in partition_pages(asked, reply).items():
                    others.setdefault(partition, []).append(page)
                if unreached := asked[reached_count(reply) :]:
                    reached = [partition for partition in reached if partition < unreached[0]]
        return self._joined(own[RID_AT], reached, partition_pages(listed, own), others)

    def _by_peer(self, partitions: Sequence[int]) -> dict[ConnectionId, list[int]]:
        by_peer: dict[ConnectionId, list[int]] = {}
        for partition in filter(self.is_needed, partitions):
            for source in self.cluster.routes.route(partition).sources:
                if is_responsive(self.cluster, source.connection):
                    by_peer.setdefault(source.connection, []).append(partition)
        return by_peer

    def _joined(
        self, rid: Any, reached: Sequence[int], own: dict[int, PartitionPage], others: dict[int, list[PartitionPage]]
    ) -> Message:
        keys: list[bytes] = []
        counts: list[int | None] = []
        for partition in reached:
            if partition not in own:
                counts.append(None)
                cursor = pack_cursor(partition + 1)
                continue
            page = self._union(partition, own[partition], others.get(partition, []))
            keys += page.keys
            counts.append(page.key_count)
            cursor = page.cursor
            if stops_in(partition, cursor):
                break
        return (SCANNED, rid, cursor, keys, counts)

    def _union(self, partition: int, own: PartitionPage, others: list[PartitionPage]) -> PartitionPage:
        """Return the keys of all owners, up to where the shortest page ends."""
        if not others:
            return own
        lacking = {key for page in others for key in page.keys}.difference(own.keys)
        keys = sorted([*own.keys, *(key for key in sorted(lacking) if not self._is_gone(partition, key))])
        cursor = own.cursor
        unfinished = [page for page in (own, *others) if page.cursor and stops_in(partition, page.cursor)]
        if unfinished:
            last_key = min(unpack_cursor(page.cursor)[1] for page in unfinished)
            cursor = pack_cursor(partition, last_key)
            del keys[bisect_right(keys, last_key) :]
        return PartitionPage(cursor, keys, len(keys))

    def _is_gone(self, partition: int, listed: bytes) -> bool:
        """Return whether a read here would miss a key without asking. An owner that lags still lists a deleted one."""
        key = self.stored(listed)
        if self.store.peek(partition, key) is None:
            return self.store.absence.missing(partition, key) is None
        return live_record(self.store, partition, key, self.turn.now_ms) is None

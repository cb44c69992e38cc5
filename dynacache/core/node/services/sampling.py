"""Connects hot-key sampling, recent counts and key events to the turns of a node. None of them affects a reply."""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import DEFAULT, namespace_of, without_factor
from dynacache.common.wire.messages import GET
from dynacache.config.observability import ObservabilityConfig
from dynacache.core.coordinator.push.key_events import KeyEvents
from dynacache.core.events import Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.observability.activity import EVICTIONS, HITS, REASONS, Activity
from dynacache.core.observability.busy_keys import DEFAULT_READS_PER_S, BusyKeys
from dynacache.core.observability.cpu_load import CpuLoad
from dynacache.core.observability.hot_keys import HOT_KEYS_LIMIT, SAMPLED_ONE_IN, HotKeys
from dynacache.core.observability.miss_counts import PREFIXES_LIMIT, MissCounts
from dynacache.core.observability.recent import NAMES_LIMIT
from dynacache.core.observability.removals import Removals
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.misses import Miss
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.changes import departures
from dynacache.core.storage.engine import Engine
from dynacache.errors import DynacacheError

REPORTED_PREFIXES_LIMIT: Final = 200
"""Rows of misses by prefix in one report."""
REPORTED_KEY_BYTES: Final = 384
"""Enough of a key to find its prefixes."""


@attrs.define(eq=False)
class Sampling:
    """The hot keys, miss counts and key events of one node."""

    turn: Turn
    cluster: ClusterView
    namespaces: Namespaces
    settings: ObservabilityConfig
    engine: Engine
    random: Random
    announce_hot: Callable[[dict[int, bytes]], None]
    load: CpuLoad
    activity: Activity
    hot_keys: HotKeys = attrs.field(init=False)
    miss_counts: MissCounts = attrs.field(init=False)
    removals: Removals = attrs.field(init=False)
    key_events: KeyEvents = attrs.field(init=False)
    on_requests: Callable[[list[Message]], None] | None = None
    """Called with each batch of a client, before it is sampled."""
    on_misses: Callable[[list[Miss]], None] | None = None
    _settled_hits: int = attrs.field(default=0, init=False)
    _settled_evictions: int = attrs.field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.hot_keys = HotKeys(self.turn.now_s)
        reads_per_s = self.settings.hot_key_reads_per_s
        if reads_per_s != 0:
            busy: BusyKeys = BusyKeys(
                threshold=(reads_per_s or DEFAULT_READS_PER_S) / SAMPLED_ONE_IN,
                replicas_of=self._replicas_of,
                announce=lambda _: self.announce_hot(dict(busy.keys)),
                load=self.load if reads_per_s is None else None,
            )
            self.hot_keys.busy = busy
        self.miss_counts = MissCounts(self.settings.prefix_delimiter.encode(), self.activity)
        invalidation = self.engine.invalidation
        self.removals = Removals(invalidation.markers.cause_of)
        invalidation.on_removed = self.removals.add
        self.key_events = KeyEvents(
            turn=self.turn,
            random=self.random,
            allowed=self._may_subscribe,
            listen=self._listen,
        )

    def sample(self, messages: list[Any]) -> None:
        """Sample a client's batch for hot keys, if a sample is due."""
        if self.on_requests is not None:
            self.on_requests(messages)
        hot_keys = self.hot_keys
        hot_keys.countdown -= len(messages)
        if hot_keys.countdown <= 0:
            hot_keys.sample(messages)

    def sample_hits(self, keys: list[bytes]) -> None:
        """Sample the keys that a GET_HITS has answered."""
        if self.on_requests is None:
            self.sample(keys)
        else:
            self.sample([(GET, 0, key) for key in keys])

    def end_turn(self) -> None:
        """Count the turn's misses."""
        misses = self.turn.misses.settle()
        if self.on_misses is not None:
            self.on_misses(misses)
        self.miss_counts.count(misses)

    def tick(self) -> None:
        """Update the read rates of hot keys and the recent counts."""
        now_s = self.turn.now_s
        self.hot_keys.tick(now_s)
        self.settle()
        self.activity.recent.tick(now_s)
        self.miss_counts.recent.tick(now_s)
        self.removals.tick(now_s)

    def settle(self) -> None:
        """Add the misses, hits and evictions since the last call to the figures of their namespaces."""
        self.miss_counts.settle()
        hits = self.turn.counters.hits
        self._divide(HITS, hits - self._settled_hits, self.turn.named_hits)
        self._settled_hits = hits
        if evictions := self.engine.evicted - self._settled_evictions:
            self._settled_evictions += evictions
            self._divide(EVICTIONS, evictions, self.engine.store.census.evictions)

    def _divide(self, figure: str, total: int, by_prefix: dict[bytes, int]) -> None:
        """Empty the counts of some namespace prefixes. The rest of the total belongs to the default namespace."""
        for prefix, count in by_prefix.items():
            self.activity.add(namespace_of(prefix), figure, count)
        if unprefixed := total - sum(by_prefix.values()):
            self.activity.add(DEFAULT, figure, unprefixed)
        by_prefix.clear()

    def rates(self, only: str | None) -> dict[str, Any]:
        """Return the recent rates of one namespace or of all, as [name, events per second by figure]."""
        self.settle()
        seconds = self.activity.recent.seconds(self.turn.now_s)
        rows = self.activity.recent.rows(NAMES_LIMIT)
        return {
            "node": self.cluster.node_id,
            "has_requests": self.settings.metrics,
            "per_s": [[name, _per_second(row, seconds)] for name, row in rows.items() if only in (None, name)],
        }

    def hot(self) -> dict[str, Any]:
        """Return the most read keys as [key, reads per second, largest possible overcount]."""
        top = self.hot_keys.top(HOT_KEYS_LIMIT, self.turn.now_s)
        return {
            "node": self.cluster.node_id,
            "sampled": self.hot_keys.sampled,
            "keys": [[each.key, each.reads_per_s, each.error_per_s] for each in top],
        }

    def misses(self) -> dict[str, Any]:
        """Return how many reads found nothing, by reason and by prefix of the key."""
        counts = self.miss_counts
        rows = counts.rows(PREFIXES_LIMIT)
        other = list(counts.other)
        seconds = counts.recent.seconds(self.turn.now_s)
        for row in rows[REPORTED_PREFIXES_LIMIT:]:
            other = [total + count for total, count in zip(other, row.by_reason, strict=True)]
        return {
            "node": self.cluster.node_id,
            "delimiter": self.settings.prefix_delimiter,
            "by_reason": _by_reason_name(counts.by_reason),
            "prefixes": [
                [without_factor(row.prefix), _by_reason_name(row.by_reason), row.error]
                for row in rows[:REPORTED_PREFIXES_LIMIT]
            ],
            "other": _by_reason_name(other),
            "recent": [
                [prefix and without_factor(prefix), _per_second(row, seconds)]
                for prefix, row in counts.recent.rows(REPORTED_PREFIXES_LIMIT).items()
            ],
        }

    def latest_misses(self) -> list[list[Any]]:
        """Return the beginning of the key, and the reason, of the latest misses in the period of the recent rates."""
        since_ms = self.turn.now_ms - 1000 * self.miss_counts.recent.seconds(self.turn.now_s)
        return [
            [without_factor(key)[:REPORTED_KEY_BYTES], REASONS[reason]]
            for key, at_ms, _, reason, *_ in self.turn.misses.latest
            if at_ms >= since_ms
        ]

    def _replicas_of(self, key: bytes) -> int:
        """Return over how many replicas clients may spread the reads of a hot key, or 0 if they may not."""
        try:
            if not key or (settings := self.namespaces.of(key)).is_strong:
                return 0
        except DynacacheError:  # a malformed key, or the settings are not known yet
            return 0
        return settings.replication_factor or self.namespaces.cluster_factor

    def _listen(self, callback: Callable[[int, bytes, int], None] | None) -> None:
        self.engine.store.listen("key events", None if callback is None else departures(callback))

    def _may_subscribe(self, prefix: bytes) -> bool:
        """Return whether key events are enabled by a prefix's namespace, or else by the node's configuration."""
        name = namespace_of(prefix) if prefix else DEFAULT
        settings = self.namespaces.by_name.get(name)
        return self.settings.key_events if settings is None else settings.key_events


def _by_reason_name(counts: Sequence[int]) -> dict[str, int]:
    return dict(zip(REASONS, counts, strict=True))


def _per_second(counts: Mapping[str, int], seconds: float) -> dict[str, float]:
    return {figure: count / seconds for figure, count in counts.items()}

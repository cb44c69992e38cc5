"""Keeps the values that a transaction has set after its invalidations, while those are repeated.

Each value is read first, and is kept only if it is still the transaction's own or has only been incremented. If only
its key was invalidated, a conditional write of the same value stands for the repeated delete: it defeats the same
loads. So does another caller's increment.

A marker spares nothing, and what it removes leaves no trace. So a value under a marker is replaced by a conditional
delete, whose tombstone outlives the marker. If the key still has that tombstone afterwards, it has not been written,
and the value is stored again as the fill of that miss. The fill loses to whatever follows.

That leaves other callers' markers, which the repeat would hide. Every node reports those that it has coordinated
meanwhile (`dynacache.core.node.catalogue.invalidation_log`). A value is not stored again unless all of this succeeds.

A value is therefore erased for good in these cases:

- Another caller has replaced, deleted or invalidated it. In a strong namespace, an increment counts as a replacement.
- It is a refill (``changes``), and a write statement has followed it.
- It was set inside a savepoint that was rolled back, or the commit is uncertain.
- The key has no quorum, or its strong namespace was flushed.
- It is under a marker, and the client cannot rule out another caller's change. That check needs a token without a key
  prefix. A pattern or flush must also be repeated within twice ``coordination.max_clock_skew_ms``, which may be too
  short for thousands of values.

A full rollback deletes such a value if it came from Django's ``cache.set``. Collections are not kept.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.transactions.changes import Changes, LaterSet, Marker, Target, Targets, digest_of
from dynacache.caching.transactions.counters import incremented
from dynacache.caching.transactions.rounds import Rounds, TrackedClient, in_rounds
from dynacache.client.calls import Call, call_of
from dynacache.client.options import ttl_ms_of
from dynacache.client.results import Fetched, read_applied, read_fetched
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.strong import exactly_once
from dynacache.common.namespaces.names import split
from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.wire.messages import FLAG_METADATA, GET, PAYLOAD_SLIDING, SET
from dynacache.common.wire.requests import build
from dynacache.types import Level, WriteCondition

_REPORT_TIMEOUT_S: Final = 1.5


def _undecoded(reply: Any, default: object, wall_ms: int) -> Fetched:
    return read_fetched(reply, default, wall_ms, lambda flags, payload: (flags, payload))


@attrs.define(eq=False)
class Keeper:
    """Keeps the later sets of one client. Call `replace`, repeat the invalidations, and call `restore`."""

    _client: TrackedClient
    sets: dict[bytes, LaterSet]
    _positions: dict[Endpoint, int | None] = attrs.field(factory=dict)
    """Where each node's log of invalidations stood before the values were read; None if it did not say."""
    _values: dict[bytes, Fetched] = attrs.field(factory=dict)
    _rewritten: list[bytes] = attrs.field(factory=list)
    _tombstones: dict[bytes, bytes] = attrs.field(factory=dict)
    """Their versions, by key."""

    @classmethod
    def of(cls, client: TrackedClient, due: Iterable[Target], changes: Changes) -> "Keeper":
        """Return the keeper of the values that repeating some invalidations would erase."""
        sets = changes.later_sets.copy()  # another thread may still be adding one
        valid = {key: later for key, later in sets.items() if not changes.covers(key, later.tags)}
        repeated = Targets.of(due if valid else ())
        kept = {key: later for key, later in valid.items() if repeated.invalidated_at(key, later.tags)}
        return cls(client, kept)

    def replace(self, markers: Sequence[Marker]) -> Rounds[set[bytes]]:
        """Give each value that is still there a new version. Return the keys that need no further delete."""
        reports = yield from self._ask(dict.fromkeys(self._live_nodes()))
        self._positions = {node: report.get("position") for node, report in reports.items()}
        found = yield from self._run({key: self._read(key) for key in self.sets})
        own = {key for key, each in found.items() if self._is_own(key, each)}
        starts = {key: start for key in found if found[key].value and (start := self.sets[key].start) is not None}
        counted = yield from incremented(self._client, {key: starts[key] for key in starts if key not in own})
        self._values = {key: each for key, each in found.items() if key in own or key in counted}
        marked = Targets.of(markers)
        covered = {key for key in self._values if marked.invalidated_at(key, self.sets[key].tags)}
        due = [key for key in self._values if key in own or key in covered]
        calls = {key: self._delete(key) if key in covered else self._rewrite(key) for key in due}
        written = {key: each for key, each in (yield from self._run(calls)).items() if each}
        self._rewritten = [key for key in written if key not in covered]
        self._tombstones = {key: each.version for key, each in written.items() if key in covered}
        refused = {key: starts[key] for key in calls if key in starts and key not in written}
        return {*written, *counted, *(yield from incremented(self._client, refused))}

    def restore(self, markers: Sequence[Marker]) -> Rounds[list[bytes]]:
        """Store the deleted values again. Return the rewritten keys that another caller has invalidated meanwhile."""
        if not (self._tombstones or self._rewritten):
            return []
        misses = yield from self._run({key: self._read(key) for key in self._tombstones})
        reports = yield from self._ask({node: at for node, at in self._positions.items() if at is not None})
        logs = {node: log for node, report in reports.items() if (log := report.get("invalidations")) is not None}
        seen = Counter(Marker(*entry) for log in logs.values() for entry in log)
        namespaces = self._namespaces()
        own = Counter(each for each in markers if each.namespace in namespaces)
        by_others = Targets.of(seen - own)
        invalid = {key for key, later in self.sets.items() if by_others.invalidated_at(key, later.tags)}
        if own <= seen and logs.keys() >= {*self._positions, *self._live_nodes()}:
            tokens = {key: miss.fill for key, miss in misses.items() if miss.version == self._tombstones[key]}
            fills = {key: self._set(key, fill=token) for key, token in tokens.items() if token and key not in invalid}
            yield from self._run(fills)
        return [key for key in self._rewritten if key in invalid]

    def _is_own(self, key: bytes, found: Fetched) -> bool:
        later = self.sets[key]
        return bool(found.value) and digest_of(*found.value) == later.digest and set(found.tags) == set(later.tags)

    def _live_nodes(self) -> list[Endpoint]:
        return [each for each in self._client._known_nodes() if each.alive]

    def _namespaces(self) -> set[bytes]:
        return {namespace.encode() for namespace, _ in map(split, self.sets)}

    def _ask(self, positions: dict[Endpoint, int | None]) -> Rounds[dict[Endpoint, dict[str, Any]]]:
        """Return each node's report on its invalidations since a position. It is empty if the node gave none."""
        namespaces = sorted(self._namespaces())
        calls = {}
        for node, since in positions.items():
            calls[node] = call = self._client.requests.report("invalidations", [namespaces, since])
            call.address = node.address
            call.timeout_s = _REPORT_TIMEOUT_S
            call.once = True
        reports = yield from self._run(calls)
        return {
            node: reports[node] if node in reports and node.node_id == reports[node]["node"] else {} for node in calls
        }

    def _run(self, calls: dict[Any, Call[Any]]) -> Rounds[dict[Any, Any]]:
        """Return the results of the calls that succeed."""
        yield from in_rounds(self._client, list(calls.values()))
        wall_ms = self._client._host.wall_ns() // 1_000_000
        return {name: call.result(wall_ms) for name, call in calls.items() if call.error is None}

    def _read(self, key: bytes) -> Call[Fetched]:
        level = Level.STRONG if self.sets[key].level == Level.STRONG else Level.QUORUM
        return call_of(build(GET, key=key, level=level.value, timeout_ms=0, flags=FLAG_METADATA), key, _undecoded)

    def _delete(self, key: bytes) -> Call[Any]:
        namespace, bare_key = split(key)
        requests = self._client.requests.of_namespace(namespace)
        return requests.delete(bare_key, version=self._values[key].version)

    def _rewrite(self, key: bytes) -> Call[bool]:
        call = self._set(key, condition=WriteCondition.IF_VERSION.value, context=self._values[key].version)
        return exactly_once(call, self._client.requests.next_id) if self.sets[key].level == Level.STRONG else call

    def _set(self, key: bytes, **terms: Any) -> Call[bool]:
        later = self.sets[key]
        found = self._values[key]
        flags, payload = found.value
        message = build(
            SET,
            key=key,
            payload_flags=flags | PAYLOAD_SLIDING if later.sliding_ms else flags,
            payload=payload,
            level=later.level,
            ttl_ms=later.sliding_ms or (NEVER_MS if found.ttl is None else ttl_ms_of(found.ttl)),
            tags=list(later.tags) or None,
            **terms,
        )
        return call_of(message, key, read_applied)

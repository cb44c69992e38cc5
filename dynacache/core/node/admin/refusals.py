"""The limits that requests have recently met at this node, by namespace and key.

Many libraries hide such an error and then misbehave, so the node tells the operator what was refused and what to do.
A nearly full collection is reported in the same way, before anything is refused.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.namespaces.names import DEFAULT, qualify
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.limits import NEARLY_FULL_SHARE, STRONG_VALUE_LIMIT_BYTES, Limit
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.observability.conditions import database_of
from dynacache.core.observability.limits import remedy_for
from dynacache.core.observability.refused_commands import RefusedCommands
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.security.grants import Grant
from dynacache.core.storage.engine import Engine

REMEMBERED_S: Final = 3600.0
"""How long a refusal is reported. A collection is reported for as long as it is nearly full."""
SUBJECTS_LIMIT: Final = 64
"""The namespaces or keys that are kept for each limit. Further ones are only counted."""
REPLACED_AFTER_S: Final = 60.0
"""When there is no room, a new subject replaces one that has been quiet for this long. This also bounds the log."""
SHOWN_KEY_BYTES: Final = 100


class _Subject(NamedTuple):
    namespace: str | None
    """None if it is not known, or the request's token did not cover it."""
    key: bytes
    """The application's key, or empty if there is none."""

    @property
    def shown_key(self) -> str:
        text = self.key[:SHOWN_KEY_BYTES].decode("utf-8", "backslashreplace")
        return text + "..." if len(self.key) > SHOWN_KEY_BYTES else text

    def is_visible_to(self, grant: Grant | None) -> bool:
        if grant is None:
            return True
        if self.namespace is None:
            return grant.is_unlimited
        if self.key:
            return grant.allows(self.namespace.encode(), self.key)
        return not grant.namespaces or self.namespace.encode() in grant.namespaces


@attrs.define
class _Tally:
    count: int = 0
    last_s: float = 0.0
    next_logged: int = 1
    """The count at which the next warning is logged."""


@attrs.define(eq=False)
class Refusals:
    """The recent refusals and the nearly full collections of one node."""

    turn: Turn
    cluster: ClusterView
    namespaces: Namespaces
    engine: Engine
    body_limit_bytes: int
    """That of HTTP requests."""
    commands: RefusedCommands = attrs.field(factory=RefusedCommands, init=False)
    _tallies: defaultdict[Limit, dict[_Subject, _Tally]] = attrs.field(factory=lambda: defaultdict(dict))

    def add(self, limit: Limit, namespace: str | None, key: bytes = b"") -> None:
        """Count a request that has met a limit, and keep its namespace and key for `log` and the reports."""
        self._count(limit)
        if limit is Limit.CROSS_PARTITION and self._has_fixed_layout(namespace or DEFAULT):
            return
        subject = _Subject(namespace, key[:USER_KEY_LIMIT_BYTES])
        if subject in self._tallies[limit] or self._make_room(limit):
            tally = self._tallies[limit].setdefault(subject, _Tally())
            tally.count += 1
            tally.last_s = self.turn.now_s

    def log(self) -> None:
        """Log the 1st, 10th, 100th and so on of each subject. Call it in a turn, which `add` need not be."""
        for limit, subject, tally in self._current():
            if tally.count >= tally.next_logged:
                tally.next_logged = 10 ** len(str(tally.count))
                self._warn(limit, subject, tally.count)

    def forget_cross_partition(self, namespace: str) -> None:
        """Stop asking for the colocation of a namespace."""
        self._tallies[Limit.CROSS_PARTITION].pop(_Subject(namespace, b""), None)

    def report(self, grant: Grant | None = None) -> dict[str, Any]:
        """Return the fields of a report, without what a limited token does not cover."""
        rows = [
            self._row(limit, subject, tally)
            for limit, subject, tally in self._current()
            if subject.is_visible_to(grant)
        ]
        may_see_commands = grant is None or grant.is_unlimited
        return {"limits": rows, "refused_commands": self.commands.report(self.turn.now_s) if may_see_commands else []}

    def statistics(self) -> dict[str, int]:
        """Return the gauges."""
        limits = [limit for limit, _, _ in self._current()]
        return {"collections_nearly_full": limits.count(Limit.COLLECTION_NEARLY_FULL)}

    def _count(self, limit: Limit) -> None:
        counters = self.turn.counters
        if limit is Limit.CROSS_PARTITION:
            counters.cross_partition_refusals += 1
        elif limit is Limit.COLLECTION_FULL:
            counters.collection_size_refusals += 1
        elif limit is Limit.SCRIPT_TOO_LARGE:
            counters.script_size_refusals += 1
        elif limit is not Limit.COLLECTION_NEARLY_FULL:
            counters.request_size_refusals += 1

    def _has_fixed_layout(self, namespace: str) -> bool:
        """Return whether colocation would not cure a namespace."""
        settings = self.namespaces.named(namespace)
        return settings.colocated or settings.slots or settings.is_strong

    def _limit_bytes(self, limit: Limit) -> int | None:
        """Return the size that is reported with a limit, if there is one."""
        return {
            Limit.COLLECTION_NEARLY_FULL: self.turn.value_limit_bytes,
            Limit.VALUE_TOO_LARGE: self.turn.value_limit_bytes,
            Limit.STRONG_VALUE_TOO_LARGE: STRONG_VALUE_LIMIT_BYTES,
            Limit.KEY_TOO_LONG: USER_KEY_LIMIT_BYTES,
            Limit.BODY_TOO_LARGE: self.body_limit_bytes,
        }.get(limit)

    def _make_room(self, limit: Limit) -> bool:
        """Return whether there is room for another subject, after dropping the quietest if necessary."""
        tallies = self._tallies[limit]
        if len(tallies) >= SUBJECTS_LIMIT:
            quietest = min(tallies, key=lambda subject: tallies[subject].last_s)
            if self.turn.now_s - tallies[quietest].last_s < REPLACED_AFTER_S:
                return False
            del tallies[quietest]
        return True

    def _current(self) -> Iterator[tuple[Limit, _Subject, _Tally]]:
        """Yield what is reported now, and forget what is old.

        A collection that has shrunk keeps its tally for a while, so one that hovers at the threshold is logged rarely.
        """
        for limit, tallies in self._tallies.items():
            for subject, tally in list(tallies.items()):
                is_recent = self.turn.now_s - tally.last_s < REMEMBERED_S
                is_collection = limit is Limit.COLLECTION_NEARLY_FULL
                if self._is_nearly_full(subject) if is_collection else is_recent:
                    yield limit, subject, tally
                elif not is_recent:
                    del tallies[subject]

    def _is_nearly_full(self, subject: _Subject) -> bool:
        return self._size_bytes(subject) > NEARLY_FULL_SHARE * self.turn.value_limit_bytes

    def _size_bytes(self, subject: _Subject) -> int:
        """Return the size of this node's replica."""
        key = self.namespaces.placed(qualify(subject.namespace or DEFAULT, subject.key))
        partition = partition_of_key(key, self.cluster.partition_shift)
        if not self.cluster.routes.placement.has(partition):
            return 0
        return len(self.engine.store.peek(partition, key) or b"")

    def _row(self, limit: Limit, subject: _Subject, tally: _Tally) -> dict[str, Any]:
        row = {
            "limit": limit.value,
            "namespace": subject.namespace,
            "key": subject.shown_key,
            "count": tally.count,
            "age_s": int(self.turn.now_s - tally.last_s),
            "remedy": remedy_for(limit, subject.namespace, self.turn.value_limit_bytes),
        }
        if limit is Limit.COLLECTION_NEARLY_FULL:
            row["size_bytes"] = self._size_bytes(subject)
        if limit_bytes := self._limit_bytes(limit):
            row["limit_bytes"] = limit_bytes
        return row

    def _warn(self, limit: Limit, subject: _Subject, count: int) -> None:
        """The log hashes the key, which may hold a session's cookie. ``cluster status`` names it."""
        turn = self.turn
        namespace = subject.namespace
        remedy = remedy_for(limit, namespace, turn.value_limit_bytes)
        if limit is Limit.CROSS_PARTITION:
            database = database_of(namespace or DEFAULT)
            turn.note("resp.cross_partition", "warning", database=database, count=count, remedy=remedy)
            return
        fields = {"namespace": namespace, "key": subject.key, "count": count, "remedy": remedy}
        if limit is Limit.COLLECTION_NEARLY_FULL:
            sizes: dict[str, Any] = {"size_bytes": self._size_bytes(subject), "limit_bytes": turn.value_limit_bytes}
            turn.note("collection.nearly_full", "warning", **fields, **sizes)
        elif limit is Limit.COLLECTION_FULL:
            turn.note("collection.full", "warning", **fields)
        elif limit is Limit.SCRIPT_TOO_LARGE:
            turn.note("script.too_large", "warning", **fields)
        else:
            sizes = {"limit": limit.value, "limit_bytes": self._limit_bytes(limit)}
            turn.note("request.too_large", "warning", **fields, **sizes)

"""Keeps the cluster's copy of a Redis server current.

Changes are subscribed to before the first key is read. A key that changes is read again as a whole, so the order of
changes does not matter, and a change during a read only causes another read. The follower remembers which keys it has
written, and deletes no others.
"""

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import attrs

from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.export import Exporter
from dynacache.cli.backup.format import Item
from dynacache.cli.backup.loader import Loader
from dynacache.cli.backup.redis_changes import ChangeFeed, change_feed
from dynacache.cli.backup.redis_comparison import Comparison, Difference
from dynacache.cli.backup.redis_source import (
    GONE,
    PAGE_COUNT,
    Destination,
    RedisSource,
    Skipped,
    is_detached,
    read_keys,
)
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.common.wire.patterns import compile_pattern
from dynacache.core.backup.restoring import EXPIRED, KEPT, RESTORED
from dynacache.types import Level

_ROUND_S: Final = 0.1
"""A round of copying begins at most this often, so a hot key is not copied for each of its changes."""


@attrs.define(eq=False)
class _Database:
    server: Any
    into: Destination
    imported: set[bytes] = attrs.field(factory=set)
    left_out: dict[bytes, str] = attrs.field(factory=dict)
    """The keys of Redis that the cluster lacks or has another value for, with the reason."""


@attrs.define(eq=False)
class Follower:
    """Within `subscribed`, call `copy` once, `catch_up` again and again, and then `finish` and `compare`."""

    source: RedisSource
    cluster: Cluster
    overwrite: bool
    destination_of: Callable[[int, Callable[[], int]], Destination]
    loader: Loader = attrs.field(init=False)
    deleted: int = attrs.field(default=0, init=False)
    databases: dict[int, _Database] = attrs.field(factory=dict, init=False)
    _current_s: float = attrs.field(factory=time.monotonic, init=False)
    """Every change before this time has been copied."""
    _began_s: float = attrs.field(default=0.0, init=False)
    _outcomes: dict[bytes, str] = attrs.field(factory=dict, init=False)
    _stack: contextlib.ExitStack = attrs.field(factory=contextlib.ExitStack, init=False)
    _server: Any = attrs.field(init=False)
    _feed: ChangeFeed = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        # A conditional write that is repeated would find its own value, so `_foreign` decides beforehand.
        self.loader = Loader(self.cluster, overwrite=True, on_outcome=self._note_outcome)

    @property
    def lag_s(self) -> float:
        """The age of the oldest change that may not have been copied."""
        return time.monotonic() - self._current_s

    @property
    def imported(self) -> int:
        """The number of keys that are being followed."""
        return sum(len(each.imported) for each in self.databases.values())

    def left_out(self) -> list[Skipped]:
        """Return the keys of Redis that are not being followed."""
        return [Skipped(*pair) for each in self.databases.values() for pair in each.left_out.items()]

    @contextlib.contextmanager
    def subscribed(self) -> Iterator[None]:
        """Connect to Redis, and collect its changes."""
        with self._stack as stack:
            self._server = stack.enter_context(self.source.connected(self.source.database or 0))
            self._feed = stack.enter_context(change_feed(self._server))
            yield

    def copy(self, advance: Callable[[int], None]) -> None:
        """Copy all keys."""
        for database in self._open_databases():
            for keys in self.source.pages(database.server):
                self._copy_keys(database, keys)
                advance(len(keys))

    def catch_up(self, report: Callable[[int], None]) -> None:
        """Copy every change that Redis has acknowledged so far. ``report`` gets the number of keys that remain."""
        time.sleep(max(0.0, self._began_s + _ROUND_S - time.monotonic()))
        self._began_s = time.monotonic()
        changes = self._feed.take()
        changed = changes.keys
        if self.source.pattern is not None:
            changed = set(filter(compile_pattern(self.source.pattern), changed))
        for database in self._open_databases() if changed or changes.has_flush else ():
            keys = list(changed | self._all_keys(database) if changes.has_flush else changed)
            for start in range(0, len(keys), PAGE_COUNT):
                report(len(keys) - start + self._feed.backlog)
                self._copy_keys(database, keys[start : start + PAGE_COUNT])
        if not is_detached(self._server):
            self._current_s = self._began_s
        report(self._feed.backlog)

    def finish(self, report: Callable[[int], None]) -> list[str]:
        """Copy the last changes. Returns and raises as `RedisSource.await_primary` does."""
        doubts = self.source.await_primary(self._server)  # by now, the login may have expired
        self.catch_up(report)
        return doubts

    def compare(
        self, others: Iterable[int], advance: Callable[[int], None]
    ) -> Iterator[tuple[str, Difference, list[bytes]]]:
        """Yield the keys that differ, by namespace. ``others`` are databases that may be empty in Redis."""
        exporter = Exporter(self.cluster, Level.STRICT_QUORUM, self.cluster.facts()["clock"], list(self.loader.strong))
        for database in self._open_databases(*others):
            comparison = Comparison(self.source, database.server, exporter, database.into)
            for difference, keys in comparison.run(database.left_out, advance).items():
                yield database.into.namespace, difference, keys

    def _all_keys(self, database: _Database) -> set[bytes]:
        """Return the keys that a flush may have removed, and those that Redis has now.

        A replica that resynchronizes announces a flush, and then loads its primary's keys without naming them.
        """
        return database.imported.union(database.left_out, *self.source.pages(database.server))

    def _open_databases(self, *others: int) -> Iterable[_Database]:
        for number in (*self.source.databases(self._server), *others):
            if number not in self.databases:
                into = self.destination_of(number, self.loader.now_ms)
                self.databases[number] = _Database(self._stack.enter_context(self.source.connected(number)), into)
        return self.databases.values()

    def _copy_keys(self, database: _Database, keys: Sequence[bytes]) -> None:
        """Write the keys that Redis has. Delete the earlier copies of those that are gone or cannot be written."""
        self._outcomes = {}
        self.loader.load(self._items(database, keys), lambda _: None)
        outdated = []
        for key, outcome in self._outcomes.items():
            database.left_out.pop(key, None)
            if outcome == RESTORED:
                database.imported.add(key)
                continue
            if outcome not in (GONE, EXPIRED):
                database.left_out[key] = outcome
            if key in database.imported:
                outdated.append(key)
        self.cluster.delete([qualify(database.into.namespace, key) for key in outdated])
        database.imported.difference_update(outdated)
        self.deleted += len(outdated)

    def _items(self, database: _Database, keys: Sequence[bytes]) -> Iterator[Item]:
        foreign = self._foreign(database, keys)
        for found in read_keys(database.server, keys, database.into):
            if isinstance(found, Skipped):
                self._outcomes[found.key] = found.reason
            elif found.key in foreign:
                self._outcomes[found.key] = KEPT
            else:
                yield found

    def _foreign(self, database: _Database, keys: Sequence[bytes]) -> set[bytes]:
        """Return the keys that must be kept, because someone else has written them to the cluster."""
        if self.overwrite:
            return set()
        new = [key for key in keys if key not in database.imported and 0 < len(key) <= USER_KEY_LIMIT_BYTES]
        reasons = self.cluster.miss_reasons([qualify(database.into.namespace, key) for key in new])
        return {key for key, reason in zip(new, reasons, strict=True) if reason is None}

    def _note_outcome(self, item: Item, outcome: str) -> None:
        self._outcomes[item.key] = outcome

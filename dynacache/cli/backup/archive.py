"""The backups in one target: writing, listing, reading and deleting them.

The manifest is written last and deleted first, so a backup that has one is complete.
"""

import contextlib
import re
import secrets
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Final

import attrs

from dynacache.cli.backup.format import (
    CHUNK_BYTES,
    MANIFEST,
    MANIFEST_LIMIT_BYTES,
    Chunk,
    DamagedBackup,
    Item,
    Manifest,
    chunk_name,
    pack_chunk,
    pack_manifest,
    unpack_chunk,
    unpack_manifest,
)
from dynacache.cli.backup.targets import Target
from dynacache.core.backup.entries import unpack_entry
from dynacache.errors import InvalidRequest

ID: Final = re.compile(r"\d{8}T\d{9}Z-[0-9a-f]{6}")
ABANDONED_MS: Final = 24 * 3600 * 1000
"""An incomplete backup that began this long ago is no longer being written."""
FULLER_FACTOR: Final = 2
"""If an earlier backup has more than this many times the keys of a later one, data may have been lost in between."""
FULLER_KEPT_MS: Final = 30 * 24 * 3600 * 1000

_OWN_FILE: Final = re.compile(r"(chunk-\d+\.gz|manifest\.json)(\.tmp)?")
_PACKING_THREADS: Final = 3
"""Compression takes about twice as long as everything else, and releases the GIL."""
_ITEM_BYTES: Final = 12
"""About what an item takes besides its fields."""


def new_id(time_ms: int) -> str:
    """Return a unique backup id. Ids sort by time."""
    moment = datetime.fromtimestamp(time_ms // 1000, UTC)
    return f"{moment:%Y%m%dT%H%M%S}{time_ms % 1000:03}Z-{secrets.token_hex(3)}"


@attrs.frozen
class Listed:
    """A backup directory. Without a manifest it is incomplete, or has a ``problem``."""

    id: str
    manifest: Manifest | None
    problem: str = ""

    @property
    def state(self) -> str:
        """``complete``, ``incomplete`` or ``unreadable``."""
        return "complete" if self.manifest else "unreadable" if self.problem else "incomplete"

    @property
    def keys(self) -> int:
        """The number of keys; 0 without a manifest."""
        return self.manifest.keys if self.manifest else 0

    @property
    def cluster(self) -> str | None:
        """The id of the cluster; None without a manifest."""
        return self.manifest.cluster if self.manifest else None


@attrs.frozen
class Archive:
    """The backups in a target. Other files there are left alone."""

    target: Target

    def ids(self) -> list[str]:
        """Return the ids of all backups, complete or not, oldest first."""
        return sorted(filter(ID.fullmatch, self.target.directories()))

    def look(self, backup_id: str) -> Listed:
        """Read a backup's manifest."""
        content = self.target.get(backup_id, MANIFEST, MANIFEST_LIMIT_BYTES)
        try:
            return Listed(backup_id, None if content is None else unpack_manifest(content))
        except DamagedBackup as error:
            return Listed(backup_id, None, f"{MANIFEST}: {error}")

    def listing(self, after_id: str = "") -> list[Listed]:
        """Return all backups, or those after one, oldest first. Some S3 servers go on listing an emptied directory."""
        found = [self.look(each) for each in self.ids() if each > after_id]
        return [each for each in found if each.state != "incomplete" or self.target.files(each.id)]

    def latest(self) -> Listed | None:
        """Return the newest backup that has a manifest, even an unreadable one."""
        return next((each for each in map(self.look, reversed(self.ids())) if each.state != "incomplete"), None)

    def latest_of_each_cluster(self) -> list[Listed]:
        """Return the newest complete backup of each cluster."""
        return list({each.cluster: each for each in map(self.look, self.ids()) if each.manifest}.values())

    def newest_above(self, keys: int, before_id: str) -> Listed | None:
        """Return the newest backup before another that has more than this many keys."""
        older = (self.look(each) for each in reversed(self.ids()) if each < before_id)
        return next((each for each in older if each.keys > keys), None)

    def write(
        self, backup_id: str, items: Iterable[Item], describe: Callable[[tuple[Chunk, ...]], Manifest]
    ) -> Manifest:
        """Write a backup. If that fails or is interrupted, remove what was written."""
        try:
            chunks = []
            with ThreadPoolExecutor(_PACKING_THREADS) as packers:
                for index, (chunk, content) in enumerate(_packed(packers, _batches(items))):
                    self.target.put(backup_id, chunk_name(index), content)
                    chunks.append(chunk)
            manifest = describe(tuple(chunks))
            self.target.put(backup_id, MANIFEST, pack_manifest(manifest))
        except BaseException:
            with contextlib.suppress(OSError):
                self.delete(backup_id)
            raise
        return manifest

    def read(self, backup_id: str, index: int, chunk: Chunk) -> list[Item]:
        """Return the items of a chunk. Raises ``DamagedBackup``."""
        content = self.target.get(backup_id, chunk_name(index), chunk.size_bytes + 1)
        try:
            if content is None:
                raise DamagedBackup("the file is missing")
            return unpack_chunk(chunk, content)
        except DamagedBackup as error:
            raise DamagedBackup(f"{chunk_name(index)}: {error}") from error

    def verify(self, backup_id: str, manifest: Manifest, advance: Callable[[int], None]) -> list[str]:
        """Check every checksum and entry, and return the problems. ``advance`` is called with each chunk's keys."""
        problems = []
        for index, chunk in enumerate(manifest.chunks):
            try:
                for item in self.read(backup_id, index, chunk):
                    unpack_entry(item.entry)
            except DamagedBackup as error:
                problems.append(str(error))
            except InvalidRequest as error:
                problems.append(f"{chunk_name(index)}: {error}")
            advance(chunk.keys)
        return problems

    def prune(
        self, keep: int, newest_id: str, now_ms: int, spare: Callable[[Listed], None] = lambda _: None
    ) -> list[str]:
        """Keep a new backup and the ``keep - 1`` newest others that have keys; return the ids that were deleted.

        Those of other clusters stay, and do not count. A cluster that has lost all its data is another one.

        Empty backups go once they are older than those, and so do abandoned incomplete ones. Unreadable ones stay: a
        later release may have written them. The fullest backup stays too if it is much fuller than all that are kept,
        and is passed to ``spare``. That ends once a previous backup is ``FULLER_KEPT_MS`` newer, so the first backup
        after a loss never deletes it, however rare backups are.
        """
        newest = self.look(newest_id)
        found = [self.look(each) for each in reversed(self.ids()) if each != newest_id]
        others = [each for each in found if each.cluster in (newest.cluster, None)]
        old = []
        kept = [newest]
        for each in others:
            if each.manifest and len(kept) >= keep:
                old.append(each)
            elif each.keys:
                kept.append(each)
        previous_ms = next((each.manifest.started_ms for each in others if each.manifest and each.keys), 0)
        recent = [each for each in old if each.manifest and previous_ms - each.manifest.started_ms < FULLER_KEPT_MS]
        fullest = max(recent, key=lambda each: each.keys, default=None)
        if fullest is not None and fullest.keys > FULLER_FACTOR * max(each.keys for each in kept):
            old.remove(fullest)
            spare(fullest)
        cutoff = new_id(now_ms - ABANDONED_MS)
        abandoned = [each for each in others if each.state == "incomplete" and each.id < cutoff]
        return [each for each in sorted(each.id for each in old + abandoned) if self.delete(each)]

    def delete(self, backup_id: str) -> bool:
        """Delete a backup's files, and return whether there were any."""
        names = list(filter(_OWN_FILE.fullmatch, self.target.files(backup_id)))
        for name in sorted(names, key=lambda each: each != MANIFEST):
            self.target.delete(backup_id, name)
        return bool(names)


def _packed(packers: Executor, batches: Iterable[list[Item]]) -> Iterator[tuple[Chunk, bytes]]:
    """Yield the chunks of batches in order. They are compressed while the next ones are read."""
    packing: deque[Future[tuple[Chunk, bytes]]] = deque()
    for batch in batches:
        packing.append(packers.submit(pack_chunk, batch))
        if len(packing) > _PACKING_THREADS:
            yield packing.popleft().result()
    for future in packing:
        yield future.result()


def _batches(items: Iterable[Item]) -> Iterator[list[Item]]:
    batch: list[Item] = []
    size_bytes = 0
    for item in items:
        batch.append(item)
        size_bytes += len(item.namespace) + len(item.key) + len(item.entry) + _ITEM_BYTES
        if size_bytes >= CHUNK_BYTES:
            yield batch
            batch = []
            size_bytes = 0
    if batch:
        yield batch

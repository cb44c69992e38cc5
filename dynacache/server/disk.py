"""Runs persistence in a server: opens and loads the data directory, and writes batches in a worker thread."""

import errno
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from math import inf
from pathlib import Path
from typing import Final

import trio

from dynacache.common.entropy import monotonic_now
from dynacache.config import Config
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.cluster.bootstrap.outcome import Failed
from dynacache.core.events import Effects, Input, Note, Received
from dynacache.core.node import Node
from dynacache.core.node.direct.reads import DirectReads
from dynacache.core.node.direct.relayed_requests import RelayedRequests
from dynacache.core.node.direct.writes import DirectWrites
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.persistence.loading import refusing_malformed
from dynacache.core.persistence.reader import Stored, scan
from dynacache.core.persistence.state import durable_tables, known_cluster
from dynacache.core.persistence.writer import Batch, LogWriter
from dynacache.core.runtime.durable_tables import DurableTables
from dynacache.errors import ClusterMismatch, DataDirectoryRefused
from dynacache.server.data_directory import DataDirectory
from dynacache.server.data_loop import DataLoop
from dynacache.types import Instant

PROGRESS_INTERVAL_S: Final = 1.0
_YIELD_INTERVAL_S = 0.02
_CHECKING_SHARE = 0.15
"""About this share of a start is spent on checking the directory."""
_REASONS: Final[dict[int | None, str]] = {
    errno.EEXIST: "it is not a directory",
    errno.EROFS: "the file system is read-only; under systemd, add the directory to the unit's ReadWritePaths=",
}


class Disk:
    """The data directory of one process, and the ``Core`` of its data loop. Raises ``DataDirectoryRefused``.

    Creating it only locks the directory. Call ``open`` and then ``start``, either of which may be cancelled.
    """

    _core: PersistentNode
    _loop: DataLoop
    _stored: Stored
    _writer: LogWriter
    _tables: DurableTables

    def __init__(self, config: Config, note: Callable[[Note], None]) -> None:
        self._path = Path(config.persistence.data_dir).expanduser()
        self._note = note
        self._wake = trio.Event()
        self._wake_s = -inf
        self._is_pausing = False
        self._busy = trio.Lock()
        self._writing = trio.CancelScope()
        self._is_open = False
        self._is_serving = False
        self._began_s = monotonic_now()
        self._progress_due_s = self._began_s + PROGRESS_INTERVAL_S
        self.is_restart = False
        self.is_loading = True
        """The directory is being read, or rewritten after that."""
        self.progress = "opening the data directory"
        """Changes once a second while the loading advances."""
        with self._refusing():
            self._directory = DataDirectory(self._path)

    def release_if_empty(self) -> bool:
        """Release a directory without files, which can name no cluster. Return whether it was one."""
        with self._refusing():
            is_empty = not self._directory.sizes()
        if is_empty:
            self._directory.close()
        return is_empty

    async def open(self, bootstrap: Bootstrap) -> None:
        """Check the directory without changing it. If it names a cluster, ``bootstrap`` returns to that.

        Raises a ``StartupError``.
        """
        with self._refusing(), refusing_malformed():
            self._stored = await trio.to_thread.run_sync(scan, self._directory, bootstrap.node_id, self._checked)
            known = known_cluster(self._stored, bootstrap.node_id)
            self._tables = durable_tables(self._stored)
            if known is None and self._stored.damaged and isinstance(bootstrap.outcome, Failed):
                damage = ", ".join(f"{name}: {why}" for name, why in self._stored.damaged.items())
                raise DataDirectoryRefused(
                    f"is damaged ({damage}) and no longer names its cluster;"
                    " pass --seed to refill this node from the others, or --founders to start a new cluster"
                )
        expected_id = bootstrap.expected_cluster_id
        if known is not None and expected_id is not None and expected_id != known.record.cluster_id:
            raise ClusterMismatch(
                f"the data directory {self._path} belongs to cluster {known.record.cluster_id.hex()},"
                f" expected {expected_id.hex()}"
            )
        self._writer = LogWriter(self._directory, bootstrap.node_id, self._stored)
        self._is_open = True
        self.is_restart = self.is_loading = known is not None
        if known is not None:
            bootstrap.resume(known)

    def _checked(self, share: float) -> None:
        """Runs in the thread that checks the directory."""
        trio.from_thread.check_cancelled()
        if monotonic_now() >= self._progress_due_s:
            trio.from_thread.run_sync(self._log_progress, "checking", share * _CHECKING_SHARE, 0)

    def _log_progress(self, stage: str, share: float, entries: int) -> None:
        if (now_s := monotonic_now()) >= self._progress_due_s:
            self._progress_due_s = now_s + PROGRESS_INTERVAL_S
            self.progress = f"{stage} the data directory: {int(100 * share)}% after {now_s - self._began_s:.0f} s"
            self._note(Note("disk.loading", {"stage": stage, "percent": int(100 * share), "entries": entries}))

    def take_tables(self) -> DurableTables:
        """Return the durable tables for a node. A node that replaces the first one starts with empty tables."""
        tables = self._tables
        self._tables = DurableTables(is_enabled=True)
        return tables

    async def start(self, node: Node, loop: DataLoop, nursery: trio.Nursery) -> None:
        """Load the directory into a new node and log its start. The data loop may run this core afterwards."""
        self._writing.cancel()
        async with self._busy:
            self._core = core = PersistentNode(node)
            core.wake_writer = self._wake_writer
            self._loop = loop
            self._is_serving = False
            await self._report_damage()
            with self._refusing():
                await self._load()
            while core.is_starting:
                await trio.lowlevel.checkpoint()
                await self._write()
                if self.is_loading:
                    self._log_progress("rewriting", 1.0, node.engine.store.live.count)
        self.is_loading = False
        self._is_serving = True
        self._writing = trio.CancelScope()
        self._is_pausing = False
        node.reports.disk_statistics = core.figures
        nursery.start_soon(self._keep_writing, self._writing)

    async def close(self) -> None:
        """Write what is left and release the directory, after the last turn. Raises ``DataDirectoryRefused``.

        A node that has not served writes nothing, so the next start finds the log as this one did.
        """
        error = await self._write_rest() if self._is_serving else None
        if self._is_open:
            self._writer.abandon()
        self._directory.close()
        if error is not None:
            reason = f"{error.strerror or error}; the node stopped without storing its latest writes and deletes"
            self._note(Note("disk.failed", {"reason": reason}, "error"))
            raise DataDirectoryRefused(f"cannot write to the data directory {self._path}: {reason}")

    def handle(self, now: Instant, received: Sequence[Received], inputs: Sequence[Input] = ()) -> Effects:
        """Run a turn."""
        core = self._core
        effects = core.handle(now, received, inputs)
        self._wake_writer()
        if core.pauses_clients != self._is_pausing:
            self._follow_pause()
        return effects

    def _wake_writer(self) -> None:
        """Wake the writer if it has work earlier than it planned."""
        if self._core.write_due_s < self._wake_s:
            self._wake_s = -inf
            self._wake.set()
            self._hurry()

    @property
    def direct_writes(self) -> DirectWrites:
        """The node's direct write."""
        return self._core.node.direct_writes

    @property
    def relayed_requests(self) -> RelayedRequests:
        """The node's relayed gets."""
        return self._core.node.relayed_requests

    @property
    def direct(self) -> DirectReads:
        """The node's direct reads."""
        return self._core.node.direct

    def next_deadline(self) -> float:
        """Return when ``handle`` must be called even if nothing arrives."""
        return self._core.next_deadline()

    async def _report_damage(self) -> None:
        """Counting the lost entries reads the whole log again."""
        if self._stored.damaged:
            notes = await trio.to_thread.run_sync(self._core.report_damage, self._stored, partial(self._checked, 1.0))
        else:
            notes = self._core.report_damage(self._stored)
        for each in notes:
            self._note(each)

    async def _load(self) -> None:
        yielded_s = monotonic_now()
        engine = self._core.node.engine
        total_bytes = sum(self._stored.segments.values())
        for read_bytes in self._core.start(self._stored if self.is_restart else None):
            if monotonic_now() - yielded_s > _YIELD_INTERVAL_S:
                share = _CHECKING_SHARE + (1 - _CHECKING_SHARE) * read_bytes / total_bytes
                self._log_progress("loading", share, engine.store.live.count)
                self._loop.share()
                await trio.lowlevel.checkpoint()
                yielded_s = monotonic_now()
        if self.is_restart:
            fields = {"entries": engine.store.live.count, "bytes": total_bytes, "evicted": engine.evicted}
            self._note(Note("disk.loaded", {**fields, "seconds": round(monotonic_now() - self._began_s, 3)}))

    async def _keep_writing(self, scope: trio.CancelScope) -> None:
        with scope:
            while True:
                wait_s = self._core.write_due_s - monotonic_now()
                if wait_s > 0:
                    self._wake = trio.Event()
                    self._wake_s = self._core.write_due_s
                    with trio.move_on_after(wait_s):
                        await self._wake.wait()
                    self._wake_s = -inf
                else:
                    async with self._busy:
                        while self._core.prepare_batch():
                            self._loop.share()
                            await trio.lowlevel.checkpoint()
                        await self._write()

    async def _write(self) -> None:
        core = self._core
        loop = self._loop
        batch = core.take_batch(monotonic_now())
        self._hurry()
        error = await self._perform(batch)
        for effects in core.finished(monotonic_now(), error, self._writer.size_bytes):
            loop.deliver(effects)
        if self._is_serving:
            self._follow_pause()
            if core.has_news or loop.admission.flows or loop.dialects:
                loop.wake()

    async def _write_rest(self) -> OSError | None:
        """A disk that has failed gets one more attempt at a new log, because memory is about to be lost."""
        core = self._core
        while (last := core.last_batch()) is None:
            if (error := await self._perform(core.take_batch(monotonic_now()))) is not None:
                return error
            core.finished(monotonic_now(), None, self._writer.size_bytes)
        return await self._perform(last)

    async def _perform(self, batch: Batch) -> OSError | None:
        """A batch that was taken is always written, even if the task is cancelled meanwhile."""
        try:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(self._writer.perform, batch)
        except OSError as error:
            return error
        return None

    def _hurry(self) -> None:
        """The data loop blocks for milliseconds between turns unless told that other tasks have urgent work."""
        if self._core.is_awaited:
            self._loop.share()

    def _follow_pause(self) -> None:
        if self._is_pausing != self._core.pauses_clients:
            self._is_pausing = self._core.pauses_clients
            self._loop.admission.hold_all(self._is_pausing)

    @contextmanager
    def _refusing(self) -> Iterator[None]:
        try:
            yield
        except DataDirectoryRefused as error:
            raise DataDirectoryRefused(f"the data directory {self._path} {error}") from error
        except OSError as error:
            reason = _REASONS.get(error.errno) or error.strerror or error
            raise DataDirectoryRefused(f"cannot use the data directory {self._path}: {reason}") from error

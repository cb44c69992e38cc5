"""One persistent node on a simulated disk, driven step by step."""

from random import Random

import attrs

from dynacache.common.wire import messages as wire
from dynacache.config import Config, PersistenceConfig
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.events import Connected
from dynacache.core.node import Node
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.persistence.loading import refusing_malformed
from dynacache.core.persistence.reader import scan
from dynacache.core.persistence.state import durable_tables, known_cluster
from dynacache.core.persistence.writer import LogWriter
from dynacache.core.versioning.records import packed
from dynacache.types import Instant, Role
from sim.scenario.draws import Draws
from sim.world.disks import Disk

CLIENT = 1
WALL_MS = 1_700_000_000_000


def disk_of(files: dict[str, bytes], seed: int = 1) -> Disk:
    disk = Disk(Draws(seed).stream("disk"))
    for name, content in files.items():
        disk.replace(name, content)
    return disk


def files_of(disk: Disk) -> dict[str, bytes]:
    return {name: disk.read(name, 0, size) for name, size in disk.sizes().items()}


class Lone:
    def __init__(self, disk, fsync="always", now_s=100.0, config=None, **persistence):
        self.disk, self.now_s, self.replies, self.others = disk, now_s, [], []
        config = attrs.evolve(config or Config(), persistence=PersistenceConfig("disk", fsync, **persistence))
        bootstrap = Bootstrap(node_id="n1", incarnation=int(now_s), host="n1", port=1, founders=1, partition_count=16)
        self.stored = stored = scan(disk, "n1")
        with refusing_malformed():
            known, tables = known_cluster(stored, "n1"), durable_tables(stored)
        if known is not None:
            bootstrap.resume(known)
            if bootstrap.outcome is None:  # the table has its name at another address, so it asks there
                for ask in bootstrap.tick(now_s):
                    bootstrap.handle_unreachable(now_s, ask.address, "refused")
        table, generation = bootstrap.outcome.table, bootstrap.outcome.entry.generation
        self.node = Node(config, "n1", generation, bootstrap, table, True, Random(1), self.now(), tables)
        self.core, self.writer = PersistentNode(self.node), LogWriter(disk, "n1", stored)
        for _ in self.core.start(stored if known else None):
            pass
        while self.core.is_starting:
            self.write()
        self.take(self.core.handle(self.now(), [], [Connected(CLIENT, Role.CLIENT, None, False)]))

    def now(self):
        return Instant(self.now_s, WALL_MS + int(self.now_s * 1000))

    def take(self, effects):
        self.replies += [each for each in effects.sends.get(CLIENT, ()) if each[0] != wire.TOPOLOGY]
        self.others += effects.others

    def turn(self, *messages, after_s=0.001):
        self.now_s += after_s
        self.take(self.core.handle(self.now(), [(CLIENT, [list(each) for each in messages])] if messages else []))

    def set(self, key, value, **how):
        self.turn((wire.SET, 1, key, packed.RAW, value), **how)

    def delete(self, key):
        self.turn((wire.DELETE, 1, key))

    def write(self, batch=None):
        error = None
        try:
            self.writer.perform(batch or self.core.take_batch(self.now_s))
        except OSError as raised:
            error = raised
        for effects in self.core.finished(self.now_s, error, self.writer.size_bytes):
            self.take(effects)

    def flush(self):
        while self.core.write_due_s <= self.now_s:
            self.write()

    def stop(self):
        self.flush()
        self.writer.perform(self.core.last_batch())

    def records(self):
        engine = self.node.engine
        return {
            key: packed.wire(record) for p in range(engine.store.shard_count) for key, record in engine.store.items(p)
        }

"""Prints what the bulk paths of a state transfer gain: `python -m tests.measure.refill`. Run it on an idle machine.

The gain is the CPU time in which a node takes a page of unknown keys without the path, over its time with it: the
median of alternating rounds.
"""

import itertools
import statistics
import time
from functools import partial
from random import Random
from unittest.mock import patch

import attrs

from dynacache.common import fast_paths
from dynacache.common.placement.partitions import partition_of_key
from dynacache.config import Config
from dynacache.core.repair.transfer.messages import Outcome, Part
from dynacache.core.repair.transfer.source import PartialTransfer
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import value
from tests.fake_cluster import FakeCluster
from tests.measure.fast_paths import ROUNDS, VALUE

PAGE_KEYS = 200
"""About as many of these values as a page of the default size holds."""


def keys_by_partition(shift, count):
    """Return a page of keys for each of the first ``count`` partitions."""
    pages = [[] for _ in range(count)]
    missing = count * PAGE_KEYS
    for number in itertools.count():
        key = b"key:%d" % number
        partition = partition_of_key(key, shift)
        if partition < count and len(pages[partition]) < PAGE_KEYS:
            pages[partition].append(key)
            missing -= 1
        if not missing:
            return pages


def values_page(node, partition, keys):
    """Return a function that takes the keys' values, and one that counts what has been taken."""
    record = packed.wire(value(len(VALUE), now_ms=node.turn.now_ms))
    part = Part(partition, Outcome.LAST, 0, [field for key in keys for field in (key, record)])
    take = partial(node.transfer.merger.merge, part, PartialTransfer(0, True, 0))
    return take, lambda: len(node.engine.store.items(partition))


def ghosts_page(node, partition, keys):
    """The same for the ghosts of evicted keys."""
    draws = Random(partition)
    fingerprints = sorted(map(node.engine.store.fingerprint, keys))
    ghosts = [(each, node.turn.timestamp(), draws.getrandbits(60) << 3 | 8, 0) for each in fingerprints]
    steps = node.transfer.merger.refill.take_ghosts(partition, ghosts, True)
    return partial(list, steps), lambda: len(list(node.engine.ghosts.between(partition)))


def seconds(take, count_taken, *, is_enabled):
    with patch.object(fast_paths, "enabled", is_enabled):
        start = time.thread_time()
        take()
        used = time.thread_time() - start
    assert count_taken() == PAGE_KEYS
    return used


def main():
    config = Config()
    config = attrs.evolve(config, storage=attrs.evolve(config.storage, limit_bytes=256 << 20))
    for name, page_of in (("storage.refill, values", values_page), ("storage.refill, ghosts", ghosts_page)):
        nodes = FakeCluster(2, config=config, copies=2).nodes
        gains = []
        for partition, keys in enumerate(keys_by_partition(nodes["n1"].cluster.partition_shift, ROUNDS)):
            without = seconds(*page_of(nodes["n1"], partition, keys), is_enabled=False)
            gains.append(without / seconds(*page_of(nodes["n2"], partition, keys), is_enabled=True))
        print(f"{name}: {statistics.median(gains):.2f}")  # noqa: T201


if __name__ == "__main__":
    main()

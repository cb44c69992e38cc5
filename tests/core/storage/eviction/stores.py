"""A table with a policy beside it, for the tests of policies."""

import random

from dynacache.core.storage.eviction.groups import make_policy
from dynacache.core.storage.memory.accounting import stored_bytes
from dynacache.core.storage.primitives import key_hash
from tests.core.storage.builders import table_of

POLICIES = ("s3fifo", "lru", "lfu", "ttl", "random")


class Store:
    def __init__(self, name, shards=4, seed=1, limit_bytes=1 << 20):
        self.live, self.shards = table_of(shards)[0], shards
        self.policy = make_policy(name, self.live, random.Random(seed), limit_bytes)

    def shard_of(self, key):
        return key_hash(key) % self.shards

    def has(self, key):
        return self.live.get(self.shard_of(key), key) is not None

    def insert(self, key, length=64, expire_ms=0, returned=False):
        record = bytes(13) + expire_ms.to_bytes(8) + bytes(length)
        queue = self.policy.admit(key_hash(key), stored_bytes(key, record), returned)
        self.live.insert(self.shard_of(key), key, record, queue)
        self.policy.grow()

    def size(self, key):
        return stored_bytes(key, self.live.get(self.shard_of(key), key))

    def read(self, key):
        self.policy.touch([key_hash(key)])

    def remove(self, key):
        assert self.live.remove(self.shard_of(key), key)

    def evict(self, spared=None):
        self.policy.begin_search()
        victim = self.policy.victim(spared)
        if victim is None:
            return None
        self.remove(victim[3])
        return victim[3]

    def all_keys(self):
        return [key for shard in range(self.shards) for key in self.live.keys(shard)]

    def request(self, key, capacity):
        """Read a key and fill it on a miss; return whether it was a hit."""
        if self.has(key):
            self.read(key)
            return True
        if self.live.count >= capacity:
            assert self.evict() is not None
        self.insert(key)
        return False

"""The reads and node states with which direct reads are compared to general ones."""

from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.messages import (
    FLAG_MAY_MISS,
    FLAG_METADATA,
    GET,
    GET_HITS,
)


def load(key, share=0.1, holder=b"holder"):
    return [GET, key, 0, 0, FLAG_METADATA | FLAG_MAY_MISS, None, make_mark(0), None, [holder, 50, share]]


def without_id(call):
    return [call.message[0], *call.message[2:]]


def draw_read(random, keys):
    key = random.choice(keys)
    request = random.choice(
        [
            [GET, key],
            [GET, key, random.randrange(3), 500, random.choice([0, FLAG_METADATA])],
            load(key, random.choice([0, 0.1, 0.99, 1]), random.choice([b"a", b"b"])),
            [GET_HITS, random.sample(keys, 3), 0, 0, True],
        ]
    )
    if random.random() < 0.15:
        at = random.randint(1, len(request))
        request[at : at + 1] = [random.choice([None, -1, 2**40, b"", b"\0", "text", [], [1, 2, 3], b"k" * 2000])]
    return request


def state_of(node):
    engine = node.engine
    policy = engine.groups.default
    return {
        **node.counters.snapshot(),
        "store": engine.statistics(),
        "eviction": (hash(bytes(policy.cells)), list(policy.reads), list(engine.sampled_keys)),
        "reasons": node.sampling.misses(),
        "history": list(node.turn.misses.latest)[-3:],
        "sampled": node.sampling.hot_keys.sampled,
    }


NOT_CURRENT = {
    "stopping": lambda rig: rig.node.shutdown.drain(True),
    "lagging": lambda rig: setattr(rig.node.cluster, "is_lagging", True),
    "quarantined": lambda rig: setattr(rig.node.state, "clock_safe", False),
    "holding keys": lambda rig: setattr(rig.node.local.key_locks, "is_active", True),
    "without settings": lambda rig: rig.node.catalogue_sync.set_namespaces_known(False),
    "a link has changed": lambda rig: setattr(rig.node.links, "epoch", rig.node.links.epoch + 1),
    "due to become stale": lambda rig: setattr(rig.node.direct.sync_times, "next_due_ms", 0),
    "paused": lambda rig: setattr(rig.cluster, "now_s", rig.cluster.now_s + 1),
    "the clock jumps ahead": lambda rig: rig.cluster.wall_offset_ms.update(n1=2_000),
    "the clock jumps back": lambda rig: rig.cluster.wall_offset_ms.update(n1=-2_000),
}

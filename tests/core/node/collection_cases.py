"""The changes and reads with which direct reads of collections are compared to general ones."""

import zlib

from dynacache.common.wire.messages import CALL, DELETE, SET, TOUCH
from dynacache.core.redis.native import NUMBERS
from tests.core.node.read_cases import without_id

ADDITIONS = [
    ("set.add", [b"a", b"b", b"c"]),
    ("hash.set", [b"a", 1, b"x", b"b", 0, b"\5"]),
    ("sorted_set.add", [2.0, b"a", 1.0, b"b"]),
    ("list.push_right", [b"a", b"b"]),
]
READS = [
    [("set.members",), ("set.contains", [b"a", b"z"]), ("set.size",), ("set.random", 2)],
    [("hash.get_all",), ("hash.get", [b"a", b"z"]), ("hash.fields",), ("hash.values",)],
    [("sorted_set.range",), ("sorted_set.rank", b"a"), ("sorted_set.scores", [b"b"]), ("sorted_set.count", 0, 1)],
    [("list.range", 0, 3), ("list.get", 1), ("list.length",), ("list.get", 999)],
]


def call(key, name, *arguments):
    return [CALL, key, NUMBERS[name], list(arguments), 0, 0]


def type_of(key):
    return zlib.crc32(key) % len(ADDITIONS)


def draw_change(random, requests, key):
    addition = call(key, *ADDITIONS[type_of(key)])
    rare = [
        [DELETE, key],
        [SET, key, 1, b"value"],
        [TOUCH, key, 50],
        [*addition, 0, [b"t"]],
        without_id(requests.invalidate_tag("t")),
        call(key, "set.remove", [b"a", b"b", b"c"]),
    ]
    return addition if random.random() < 0.75 else random.choice(rare)


def draw_call(random, keys):
    key = random.choice(keys)
    reads = READS[type_of(key)] if random.random() < 0.9 else random.choice([*READS, ADDITIONS])
    request = call(key, *random.choice(reads))
    request[-2:] = random.choice([0, 0, 1, 1, 2]), random.choice([0, 500])
    if random.random() < 0.15:
        at = random.randint(1, len(request))
        request[at : at + 1] = [random.choice([None, -1, 2**40, b"", b"\0", "text", [], [1, 2, 3], b"k" * 2000])]
    return request

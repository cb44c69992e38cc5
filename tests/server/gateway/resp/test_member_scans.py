"""``HSCAN``, ``SSCAN`` and ``ZSCAN`` keep the guarantee of a real Redis while members change and calls rotate."""

from itertools import cycle
from random import Random

import pytest

from tests.core.redis.members import members
from tests.server.gateway.resp.link import Link

pytestmark = [pytest.mark.slow, pytest.mark.processes]

TYPES = {
    "SSCAN": ("SADD", "SREM", lambda name: [name]),
    "HSCAN": ("HSET", "HDEL", lambda name: [name, name]),
    "ZSCAN": ("ZADD", "ZREM", lambda name: [name, name]),
}


def scan_while_changing(links, command, pattern, seed):
    """Return the rows of the members that existed throughout. The collection grows tenfold, and then shrinks."""
    add, remove, row_of = TYPES[command]
    random = Random(seed)
    link = cycle(links)
    lasting = members(1_000)
    passing = []
    assert next(link)(add, "k", *[word for name in lasting for word in row_of(name)]) == len(lasting)
    never_returned = set(members(500, start=1_000))
    next(link)(add, "k", *[word for name in never_returned for word in row_of(name)])
    next(link)(remove, "k", *never_returned)
    width = len(row_of(b""))
    rows = set()
    cursor = None
    calls = 0
    while cursor != b"0":
        cursor, page = links[calls % len(links)](command, "k", cursor or 0, *pattern, "COUNT", random.choice([1, 90]))
        rows.update(tuple(page[at : at + width]) for at in range(0, len(page), width))
        calls += 1
        if calls <= 10:
            added = members(1_000, start=1_000 * (calls + 1))
            next(link)(add, "k", *[word for name in added for word in row_of(name)])
            passing += added
            random.shuffle(passing)
        elif passing:
            next(link)(remove, "k", *passing[-500:])
            del passing[-500:]
    assert calls > 20
    assert never_returned.isdisjoint(row[0] for row in rows)
    return {row for row in rows if int(row[0]) < len(lasting)}


@pytest.mark.parametrize(("pattern", "count"), [((), 1_000), (("MATCH", "*7"), 100)])
@pytest.mark.parametrize("command", TYPES)
def test_the_lasting_members_are_those_that_redis_returns(connect, redis_port, command, pattern, count):
    with Link(redis_port) as redis:
        redis("FLUSHDB")
        theirs = scan_while_changing([redis], command, pattern, seed=command)
    ours = scan_while_changing([connect(node) for node in range(3)], command, pattern, seed=command)
    assert ours == theirs
    assert len(ours) == count

"""What the application has done, and the laws of conservation that follow from it."""

import itertools
import time
from collections import Counter
from typing import NamedTuple

from tests.compare.addresses import NODES
from tests.compare.rows import Kind

KEYS = range(6)
MEMBERS = range(6)
QUEUES = [f"queue:{number}" for number in range(3)]
CARTS = [f"cart:{number}" for number in range(3)]


class LongLived(NamedTuple):
    """A kind of key that is written all the time, and never expires."""

    write: object
    """Changes one member."""
    total: object = None
    """Reads the sum, if each write adds one."""


def _count(redis, key):
    return int(redis.get(key) or 0)


LONG_LIVED = {
    "counter": LongLived(lambda redis, key, _: redis.incr(key), _count),
    "rate": LongLived(lambda redis, key, _: redis.incr(key) and redis.expire(key, 900), _count),
    "leaderboard": LongLived(
        lambda redis, key, member: redis.zincrby(key, 1, member),
        lambda redis, key: int(sum(score for _, score in redis.zrange(key, 0, -1, withscores=True))),
    ),
    "counted hash": LongLived(
        lambda redis, key, member: redis.hincrby(key, member, 1), lambda redis, key: sum(map(int, redis.hvals(key)))
    ),
    "profile": LongLived(lambda redis, key, member: redis.hset(key, member, f"{time.time():.3f}")),
    "tags": LongLived(lambda redis, key, member: redis.sadd(key, member)),
    "page": LongLived(lambda redis, key, _: redis.set(key, "text", ex=900)),
}
_TOTALS = {name: kind.total for name, kind in LONG_LIVED.items() if kind.total} | {"visits": _count}


class Books:
    """Each change by a thread is one call of a list or a set, so it needs no lock."""

    def __init__(self):
        self.numbers = itertools.count()
        self.tried = []
        """The key of each increment. One that has raised may or may not have been applied."""
        self.confirmed = []
        self.sent = {kind: set() for kind in ("job", "mail", "task", "message", "article")}
        """The names that the nodes have acknowledged."""
        self.handled = []
        self.unfinished = set()
        """The handled jobs that may still be in their worker's list."""
        self.heard = []
        """The node and the name of each message that a subscriber has got."""
        self._reported = Counter()

    def new_name(self):
        return str(next(self.numbers))

    def audit(self, redis, cache, record):
        """Record the breaches since the last audit. The application must stand still."""
        found = self._miscounts(redis) | self._misplaced(redis) | self._misdelivered()
        if self.sent["article"]:
            carts = [cart for key in CARTS for cart in cache.fetch(key, siblings=True).values]
            found[Kind.MISCOUNT, "cart: lost articles"] = len(self.sent["article"].difference(*carts))
        for breach, count in found.items():
            record.add(*breach, max(0, count - self._reported[breach]))
        self._reported |= found

    def _miscounts(self, redis):
        found = Counter()
        least = Counter(self.confirmed)
        most = Counter(self.tried)
        for (name, total), number in itertools.product(_TOTALS.items(), KEYS):
            key = f"{name}:{number}"
            count = total(redis, key)
            found[Kind.MISCOUNT, f"{name}: lost increments"] += max(0, least[key] - count)
            found[Kind.MISCOUNT, f"{name}: surplus increments"] += max(0, count - most[key])
        return found

    def _misplaced(self, redis):
        def listed(*keys):
            return Counter(name for key in keys for name in redis.lrange(key, 0, -1))

        handled = Counter(self.handled)
        places = handled | Counter(redis.smembers("done"))
        places += listed(*(f"processing:{node}" for node in NODES)) - Counter(self.unfinished)
        places += listed("mail", *QUEUES) + Counter(redis.smembers("todo"))
        found = Counter()
        for kind in ("job", "mail", "task"):
            found[Kind.MISCOUNT, f"{kind}: lost"] = sum(not places[name] for name in self.sent[kind])
            found[Kind.MISCOUNT, f"{kind}: duplicated"] = sum(places[name] > 1 for name in self.sent[kind])
        return found

    def _misdelivered(self):
        heard = Counter(self.heard)
        found = Counter()
        found[Kind.MISSED, "messages"] = sum(not heard[each] for each in itertools.product(NODES, self.sent["message"]))
        found[Kind.MISCOUNT, "message: duplicated"] = sum(count > 1 for count in heard.values())
        return found

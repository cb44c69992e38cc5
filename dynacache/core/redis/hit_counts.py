"""Keeps the reads that only serve a command out of the node's hits and misses.

A command that reads counts once for each key, however many requests it takes. One that writes does not count.
"""

from dynacache.common.wire.messages import FLAG_UNCOUNTED
from dynacache.common.wire.requests import KEY_AT, add_flag, only_reads
from dynacache.core.redis.plans import Ask


def count_once(ask: Ask, counted: set[bytes] | None) -> None:
    """Flag each read but the first of its key. ``counted`` collects those keys, and is None if no read counts."""
    for request in filter(only_reads, ask.requests):
        if counted is None or request[KEY_AT] in counted:
            add_flag(request, FLAG_UNCOUNTED)
        else:
            counted.add(request[KEY_AT])

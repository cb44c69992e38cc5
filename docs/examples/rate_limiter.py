"""A fixed-window rate limiter shared by many servers.

In a network partition each side counts separately, so a customer who reaches both gets twice the limit. The counts
are added up when the partition heals.

Usage: python docs/examples/rate_limiter.py [host:port]
"""

import sys
import time

import dynacache

LIMIT = 5
WINDOW_S = 60


def allows(cache: dynacache.Client, customer: str, now_s: float) -> bool:
    """Count a request and return whether it is within the limit. Allow it if the cache is unavailable."""
    requests = cache.counter(f"requests:{customer}:{now_s // WINDOW_S:.0f}")
    try:
        return requests.increment(ttl=2 * WINDOW_S, level="one", timeout=0.5) <= LIMIT
    except (dynacache.UnavailableError, dynacache.UncertainError):
        return True


if __name__ == "__main__":
    with dynacache.Client(sys.argv[1:] or "127.0.0.1:7400") as cache:
        for number in range(1, LIMIT + 3):
            print(f"request {number}: {'served' if allows(cache, 'ada', time.time()) else 'refused'}")

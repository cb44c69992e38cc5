"""A node evicts keys to make room for its connections, so an idle one must be small."""

import tracemalloc

from tests.core.redis.local import Local

SESSIONS = 100
LIMIT_BYTES = 5 * 1024


def test_an_idle_session_keeps_no_queues():
    local = Local()
    commands = ("CLIENT SETNAME a", "EXISTS a", "GET a")
    local.ask(local.open(), *commands)
    tracemalloc.start()
    try:
        for _ in range(SESSIONS):
            local.ask(local.open(), *commands)
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size_bytes / SESSIONS < LIMIT_BYTES

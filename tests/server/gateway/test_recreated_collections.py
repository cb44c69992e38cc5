"""A collection under a key that was deleted or has expired is written as cheaply as one under a new key."""

import contextlib
import socket
from unittest.mock import patch

from dynacache.cli.bench.load.resp import encode_command
from dynacache.core.datatypes import collections
from dynacache.core.versioning.records import packed
from dynacache.types import Instant
from tests.server import lockstep
from tests.server.gateway.services import serve_with_redis

KEY_COUNT = 6
"""Enough for keys whose first owner is another node."""

CREATE, DELETE, EXPIRE, WAIT = "HSET {0} a 1 b 2", "DEL {0}", "PEXPIRE {0} 500", "wait"
HISTORIES = {
    "new": [CREATE],
    "deleted": [CREATE, DELETE] * 3 + [CREATE],
    "expired": [CREATE, EXPIRE, WAIT] * 3 + [CREATE],
    "deleted_and_expired": [CREATE, DELETE, CREATE, EXPIRE, WAIT, CREATE],
    "deleted_in_multi": [CREATE, f"MULTI; {DELETE}; {CREATE}; EXEC"],
    "expired_after_multi": [f"MULTI; {CREATE}; {EXPIRE}; EXEC", WAIT, CREATE],
}


def advance(cluster, milliseconds):
    cluster.now = Instant(cluster.now.monotonic_s + milliseconds / 1000, cluster.now.wall_ms + milliseconds)
    for server in cluster.servers:
        server.loop.turn([])
    cluster.settle()


def run(cluster, connection, name, commands):
    """Run some commands on each key of a history, and return the replies."""
    lines = [line.format(f"{name}:{key}") for key in range(KEY_COUNT) for line in commands.split(";")]
    connection.sendall(b"".join(encode_command(*line.encode().split()) for line in [*lines, "PING"]))
    replies = b""
    while not replies.endswith(b"+PONG\r\n"):
        advance(cluster, 1)
        with contextlib.suppress(BlockingIOError):
            replies += connection.recv(100_000, socket.MSG_DONTWAIT)
        assert b"-" not in replies
    cluster.settle()
    return replies


def test_no_node_takes_the_general_path():
    with (
        patch.object(lockstep, "serve", serve_with_redis),
        lockstep.lockstep() as (cluster, _),
        socket.create_connection(cluster.servers[0].services[0].address) as connection,
        patch.object(collections, "write", wraps=collections.write) as general_write,
        patch.object(packed, "merge_collections", wraps=packed.merge_collections) as general_merge,
    ):
        for name, steps in HISTORIES.items():
            for step in steps:
                if step == WAIT:
                    for _ in range(12):
                        advance(cluster, 50)
                else:
                    replies = run(cluster, connection, name, step)
                    assert CREATE not in step or replies.count(b":2\r\n") == KEY_COUNT
            assert general_write.called == (name != "new")  # a key without a record is created on a fast path too
            general_write.reset_mock()
            general_merge.reset_mock()
            run(cluster, connection, name, "HSET {0} a 3")
            run(cluster, connection, name, "MULTI; HSET {0} a 4; HSET {0} b 4; EXEC")
            assert (general_write.call_count, general_merge.call_count) == (0, 0), name

"""Redis's overhead per entry, for the same keys and values as `overhead`.

Resident memory is read from the system, because Redis's own figure can be 100 ms old.
"""

import socket

import attrs

from dynacache.bench.load.resp import encode_command
from dynacache.bench.redis_servers import RedisLink, redis_version, start_server
from dynacache.harness.processes import Child, ProcessGroup, StartFailed, free_ports
from dynacache.harness.resources import resident_bytes

__all__ = ["POLICY", "RedisMemory", "measure"]

POLICY = "allkeys-lru"

_BATCH = 500


@attrs.frozen
class RedisMemory:
    """The cost of one fill. Bytes are for each entry, above key and value."""

    version: str
    eviction: str
    entries: int
    ttl_s: float
    resident_overhead_bytes: float
    accounted_overhead_bytes: float


def measure(entries: int, key_bytes: int, value_bytes: int, ttl_s: float) -> RedisMemory:
    """Fill a server of one's own; raises StartFailed."""
    with ProcessGroup() as group:
        port = free_ports(1)[0]
        limit = f"{entries * (400 + key_bytes + value_bytes) + (64 << 20)}"
        child = start_server(group, port, "--maxmemory", limit, "--maxmemory-policy", POLICY)
        link = RedisLink(port)
        try:
            before = _memory(link, child)
            _fill(port, entries, key_bytes, value_bytes, ttl_s)
            after = _memory(link, child)
            if link.ask("DBSIZE") != f":{entries}":
                raise StartFailed(f"redis-server holds {link.ask('DBSIZE')} of {entries} entries")
            version = redis_version(link.ask("INFO", "server"))
        finally:
            link.close()
    payload = key_bytes + value_bytes
    accounted, resident = (round((new - old) / entries - payload, 1) for old, new in zip(before, after, strict=True))
    return RedisMemory(version, POLICY, entries, ttl_s, resident, accounted)


def _memory(link: RedisLink, child: Child) -> tuple[int, int]:
    """Return the bytes that the server accounts for and those that the system counts for it; raises StartFailed."""
    report = dict(line.partition(":")[::2] for line in link.ask("INFO", "memory").splitlines())
    resident = resident_bytes(child.pid)
    if resident is None:
        raise StartFailed("cannot read the resident memory of redis-server on this system")
    return int(report["used_memory"]), resident


def _fill(port: int, entries: int, key_bytes: int, value_bytes: int, ttl_s: float) -> None:
    ttl = (b"PX", b"%d" % (ttl_s * 1000)) if ttl_s else ()
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as answers:
        for first in range(0, entries, _BATCH):
            numbers = range(first, min(first + _BATCH, entries))
            pairs = ((b"%0*d" % (key_bytes, number), b"%0*d" % (value_bytes, number)) for number in numbers)
            connection.sendall(b"".join(encode_command(b"SET", *pair, *ttl) for pair in pairs))
            for _ in numbers:
                if (answer := answers.readline()) != b"+OK\r\n":
                    raise StartFailed(f"redis-server refused a write: {answer!r}")

"""Resident bytes per entry of whole servers: a dynacache node, and those of Redis, Valkey and memcached that are
installed. Each holds the same entries, with TTLs of one to two hours."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator

from dynacache.cli.bench.load.resp import encode_command
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import is_installed
from dynacache.cli.bench.report import Record, log
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import ProcessGroup, StartFailed, free_ports, wait_until
from dynacache.cli.harness.resources import resident_bytes

KEY_BYTES = 39
_BATCH = 200
_HOST = "127.0.0.1"


def entry(number: int, value_bytes: int) -> tuple[bytes, bytes]:
    """Return a key and its value."""
    return b"%0*d" % (KEY_BYTES, number), b"%0*d" % (value_bytes, number)


def room(entries: int, value_bytes: int) -> int:
    """Return a memory limit at which nothing is evicted."""
    return 128 * 2**20 + entries * (400 + KEY_BYTES + value_bytes)


def measure_servers(options: BenchOptions) -> list[Record]:
    """Fill one server after another. Raises StartFailed."""
    entries = options.entries
    value_bytes = options.value_size(64)
    rows = [_fill_node("dynacache", entries, value_bytes)]
    others = filter(is_installed, ("redis-server", "valkey-server", "memcached"))
    return rows + [_fill_other(program, entries, value_bytes) for program in others]


def _fill_node(name: str, entries: int, value_bytes: int) -> Record:
    log(f"filling {name} with {entries:,} entries")
    with running_cluster(1, str(room(entries, value_bytes))) as cluster, cluster.connect(30.0) as cache:
        pid = cluster.children[0].pid
        before = _resident(pid)
        for ttl_s, pairs in _batches(entries, value_bytes):
            cache.set_many(dict(pairs), ttl=ttl_s)
        return _row(name, entries, value_bytes, _resident(pid) - before)


def _fill_other(program: str, entries: int, value_bytes: int) -> Record:
    log(f"filling {program} with {entries:,} entries")
    is_memcached, (port,) = program == "memcached", free_ports(1)
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout.split()
    with ProcessGroup() as group:
        if is_memcached:  # It needs a user when root starts it.
            options = ["-l", _HOST, "-p", str(port), "-u", "nobody", "-m", str(room(entries, value_bytes) >> 20)]
        else:
            options = ["--bind", _HOST, "--port", str(port), "--dir", str(group.folder), "--save", ""]
        pid = group.start(program, [program, *options]).pid
        wait_until(lambda: _accepts(port), f"{program} did not start", 20.0)
        with socket.create_connection((_HOST, port), 60.0) as link, link.makefile("rb") as replies:
            before = _resident(pid)
            for ttl_s, pairs in _batches(entries, value_bytes):
                if is_memcached:
                    sets = [b"set %b 0 %d %d\r\n%b\r\n" % (key, ttl_s, len(value), value) for key, value in pairs]
                else:
                    sets = [encode_command(b"SET", *pair, b"EX", b"%d" % ttl_s) for pair in pairs]
                link.sendall(b"".join(sets))
                for _ in pairs:
                    if (reply := replies.readline()) not in (b"STORED\r\n", b"+OK\r\n"):
                        raise StartFailed(f"{program} refused a write: {reply[:200]!r}")
            number = next((word.removeprefix("v=") for word in version if "." in word), "")
            return _row(f"{program} {number}", entries, value_bytes, _resident(pid) - before)


def _batches(entries: int, value_bytes: int) -> Iterator[tuple[int, list[tuple[bytes, bytes]]]]:
    """Yield a TTL in seconds and the entries that get it."""
    for first in range(0, entries, _BATCH):
        numbers = range(first, min(first + _BATCH, entries))
        yield 3_600 + first // _BATCH * 7_919 % 3_600, [entry(number, value_bytes) for number in numbers]


def _accepts(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((_HOST, port), 1.0):
        return True
    return False


def _resident(pid: int) -> int:
    if (resident := resident_bytes(pid)) is None:
        raise StartFailed("cannot read the resident memory of another process on this system")
    return resident


def _row(server: str, entries: int, value_bytes: int, growth_bytes: int) -> Record:
    overhead = growth_bytes / entries - KEY_BYTES - value_bytes
    return {"server": server, "entries": entries, "resident_overhead_bytes": round(overhead, 1)}

"""A local three-node etcd, and a closed-loop load of puts on it.

The load speaks just enough HTTP/2 for one gRPC method, with requests encoded in advance. A gRPC library would cost more
CPU time than etcd itself, and so understate it on a small machine.
"""

import contextlib
import itertools
import json
import selectors
import shutil
import socket
import struct
import time
import urllib.request
from collections.abc import Iterator
from typing import Final

import attrs

from dynacache.bench.load.job import Job, Latencies
from dynacache.bench.load.stream import key_text, payload_of
from dynacache.harness.processes import ProcessGroup, StartFailed, free_ports

__all__ = ["VALUE_LIMIT_BYTES", "is_installed", "put_load", "start_etcd"]

_HOST: Final = "127.0.0.1"
_START_TIMEOUT_S: Final = 30.0
_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW = 0, 1, 3, 4, 6, 7, 8
_END_STREAM = _ACK = 1
_END_HEADERS: Final = 4
_FRAME: Final = struct.Struct(">IBI")
"""Length and type, flags, stream."""
VALUE_LIMIT_BYTES: Final = 16_000
"""A put must fit one HTTP/2 frame."""
_FIELDS: Final = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/etcdserverpb.KV/Put",
    b":authority": b"etcd",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
_HEADER_BLOCK: Final = b"".join(b"\0%c%b%c%b" % (len(name), name, len(text), text) for name, text in _FIELDS.items())


def is_installed() -> bool:
    """Return whether etcd is on the path."""
    return shutil.which("etcd") is not None


def start_etcd(group: ProcessGroup) -> tuple[int, str]:
    """Start three members with default durability. Return the leader's port and the version, or raise StartFailed."""
    ports = free_ports(6)
    urls = [f"http://{_HOST}:{port}" for port in ports]
    cluster = ",".join(f"etcd{index}={urls[3 + index]}" for index in range(3))
    for index in range(3):
        name, clients, peers = f"etcd{index}", urls[index], urls[3 + index]
        command = ["etcd", "--name", name, "--data-dir", str(group.folder / name), "--initial-cluster", cluster]
        command += ["--listen-client-urls", clients, "--advertise-client-urls", clients]
        child = group.start(name, [*command, "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers])
    opener, deadline_s = (
        urllib.request.build_opener(urllib.request.ProxyHandler({})),
        time.monotonic() + _START_TIMEOUT_S,
    )
    while child.running and time.monotonic() < deadline_s:
        for port, url in zip(ports[:3], urls, strict=False):
            with contextlib.suppress(OSError), opener.open(f"{url}/v3/maintenance/status", b"{}", 1.0) as response:
                status = json.load(response)
                if status.get("leader") == status["header"]["member_id"]:
                    return port, status["version"]
        time.sleep(0.1)
    raise StartFailed(f"etcd did not elect a leader: {child.said()}")


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _FRAME.pack(len(payload) << 8 | kind, flags, stream) + payload


def _field(number: int, data: bytes) -> bytes:
    """Encode a protobuf field of bytes, with a length of two varint bytes."""
    return bytes((number << 3 | 2, len(data) & 127 | 128, len(data) >> 7)) + data


@attrs.define(eq=False)
class _Channel:
    """One connection with one put in flight."""

    connection: socket.socket
    stream: int = -1
    sent_s: float = 0.0
    has_response: bool = False
    received: bytes = b""

    def put(self, body: bytes) -> None:
        self.stream, self.sent_s, self.has_response = self.stream + 2, time.monotonic(), False
        headers = _frame(_HEADERS, _END_HEADERS, self.stream, _HEADER_BLOCK)
        self.connection.sendall(headers + _frame(_DATA, _END_STREAM, self.stream, body))

    def is_answered(self) -> bool:
        """Read what has arrived. A call that fails ends without a response message."""
        is_answered = False
        for kind, flags, payload in self._frames():
            self.has_response = self.has_response or kind == _DATA
            is_answered = is_answered or (kind == _HEADERS and bool(flags & _END_STREAM))
            if kind in (_RESET, _GOAWAY) or (is_answered and not self.has_response):
                raise ValueError("etcd refused a put")
            if kind in (_SETTINGS, _PING) and not flags & _ACK:
                self.connection.sendall(_frame(kind, _ACK, 0, payload if kind == _PING else b""))
        return is_answered

    def _frames(self) -> Iterator[tuple[int, int, bytes]]:
        if not (data := self.connection.recv(65_536)):
            raise ValueError("etcd closed a connection")
        self.received += data
        while len(self.received) >= _FRAME.size:
            head, flags, _ = _FRAME.unpack_from(self.received)
            if len(self.received) < (end := _FRAME.size + (head >> 8)):
                return
            payload, self.received = self.received[_FRAME.size : end], self.received[end:]
            yield head & 255, flags, payload


def put_load(job: Job) -> tuple[float, Latencies]:
    """Put a job's keys to its first target. Return puts per second and their latencies, or raise ValueError."""
    payload = payload_of(job)
    messages = [_field(1, key_text(job, rank)) + _field(2, payload) for rank in range(job.key_count)]
    bodies, latencies = itertools.cycle([struct.pack(">BI", 0, len(each)) + each for each in messages]), []
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(_SETTINGS, 0, 0, b"") + _frame(_WINDOW, 0, 0, b"\x7f\0\0\0")
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for _ in range(job.connections):
            channel = _Channel(stack.enter_context(socket.create_connection(job.targets[0])))
            channel.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            channel.connection.sendall(preface)
            selector.register(channel.connection, selectors.EVENT_READ, channel)
            channel.put(next(bodies))
        began_s = time.monotonic() + job.warmup_s
        while time.monotonic() < began_s + job.seconds:
            if not (ready := selector.select(job.timeout_s)):
                raise ValueError(f"no response from etcd within {job.timeout_s:g} s")
            for key, _ in ready:
                if key.data.is_answered():
                    if (now_s := time.monotonic()) >= began_s:
                        latencies.append(now_s - key.data.sent_s)
                    key.data.put(next(bodies))
        return len(latencies) / (time.monotonic() - began_s), Latencies.of(latencies)

"""Encode requests and classify replies, for the dynacache protocol, RESP and HTTP.

The Redis equivalent of a quorum write is SET followed by WAIT 1: the primary and one replica have the value.
"""

from collections.abc import Sequence

from dynacache.cli.bench.load.http import HttpDialect
from dynacache.cli.bench.load.job import Batch, Job
from dynacache.cli.bench.load.requests import Request, payload_of
from dynacache.cli.bench.load.resp import CONFIRMATION, READ, UNCONFIRMED, WRITE, RespReader, encode_command
from dynacache.common.wire.codec import LENGTH_BYTES, frame_of_messages, pack_message
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import DONE, ERROR, GET, MISS, PAYLOAD_RAW, REPORTED, SET, TOPOLOGY, VALUE

DEPTH_LIMIT = 127
"""Most requests in flight on one connection, so that a request id is one byte of msgpack."""
_SHORT_VALUE_BYTES = 300
_ERROR_BYTE = bytes((ERROR,))
_MISS_BYTE = bytes((MISS,))
_FALSE_BYTE = b"\xc2"


class FramesReader:
    """Parses the replies of a node on one connection."""

    def __init__(self) -> None:
        self._frames = FrameReader()

    def expect(self, batch: Batch) -> None:
        """Do nothing, because replies carry their request id."""

    def feed(self, data: bytes) -> list[tuple[int, str]]:
        """Return the request id and the outcome of each complete reply: ok, miss, unchanged or failed."""
        replies = []
        for message in self._frames.feed(data):
            kind = message[0]
            if kind == DONE:
                replies.append((message[1], "ok" if message[2] else "unchanged"))
            elif VALUE <= kind <= REPORTED:
                replies.append((message[1], "ok" if kind == VALUE else "miss" if kind == MISS else "failed"))
            elif kind != TOPOLOGY:
                raise ValueError(f"a message of kind {kind} among the replies")
        return replies


class DynacacheDialect:
    """The native protocol."""

    reader = FramesReader

    def __init__(self, job: Job) -> None:
        self._job = job
        self._expiry = [0, job.ttl_s * 1000] if job.ttl_s else []  # no flags, then the TTL
        self._read_level = job.read_level
        self._write_level = job.write_level
        self._short = job.value_bytes < _SHORT_VALUE_BYTES

    def batch(self, requests: Sequence[Request]) -> Batch:
        """Encode requests with the ids 1, 2, and so on."""
        data = frame_of_messages([self._message(rid, request) for rid, request in enumerate(requests, 1)])
        body = sum(len(pack_message(self._reply(request))) for request in requests)
        header = 1 if len(requests) < 16 else 3
        return Batch(data, len(requests), LENGTH_BYTES + header + body)

    def _message(self, rid: int, request: Request) -> list[object]:
        if request.is_read:
            return [GET, rid, request.key, self._read_level]
        return [
            SET,
            rid,
            request.key,
            PAYLOAD_RAW,
            payload_of(self._job, request.key),
            self._write_level,
            *self._expiry,
        ]

    def _reply(self, request: Request) -> list[object]:
        return [VALUE, 1, PAYLOAD_RAW, payload_of(self._job, request.key)] if request.is_read else [DONE, 1, True]

    def is_suspect(self, data: bytes) -> bool:
        """Whether replies of the expected length may hide an error, a miss or a refusal, or be too few.

        Values are lower-case letters, so these bytes stand out. A false alarm only costs parsing the replies.
        """
        if int.from_bytes(data[:LENGTH_BYTES]) != len(data) - LENGTH_BYTES:  # several frames, each with a header
            return True
        return _ERROR_BYTE in data or _FALSE_BYTE in data or (self._short and _MISS_BYTE in data)


class RedisDialect:
    """RESP."""

    reader = RespReader

    def __init__(self, job: Job) -> None:
        self._job = job
        self._expiry = [b"EX", b"%d" % job.ttl_s] if job.ttl_s else []
        self._wait = job.wait

    def batch(self, requests: Sequence[Request]) -> Batch:
        """Encode requests, with the WAIT commands that the job asks for."""
        parts = []
        kinds = []
        reply_bytes = 0
        for position, request in enumerate(requests, 1):
            payload = payload_of(self._job, request.key)
            if request.is_read:
                parts.append(encode_command(b"GET", request.key))
                kinds.append(READ)
                reply_bytes += len(f"${len(payload)}\r\n") + len(payload) + 2
            else:
                parts.append(encode_command(b"SET", request.key, payload, *self._expiry))
                kinds.append(WRITE if self._wait == "none" else UNCONFIRMED)
                reply_bytes += len(b"+OK\r\n")
            if UNCONFIRMED in kinds and ((self._wait == "each" and not request.is_read) or position == len(requests)):
                parts.append(encode_command(b"WAIT", b"1", b"0"))
                kinds.append(CONFIRMATION)
                reply_bytes += len(b":1\r\n")
        return Batch(b"".join(parts), len(requests), reply_bytes, "".join(kinds))

    def is_suspect(self, data: bytes) -> bool:
        """Whether replies may hide an error, or a WAIT that no replica confirmed. Values are lower-case letters."""
        return b"-" in data or b":0" in data


DIALECTS: dict[str, type[DynacacheDialect | RedisDialect | HttpDialect]] = {
    "dynacache": DynacacheDialect,
    "redis": RedisDialect,
    "http": HttpDialect,
}

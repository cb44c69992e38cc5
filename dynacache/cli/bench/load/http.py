"""The subset of the HTTP API that the load generator needs, at the default consistency levels."""

import json
import re
from collections.abc import Sequence

from dynacache.cli.bench.load.job import Batch, Job
from dynacache.cli.bench.load.requests import Request, payload_of

_HEAD = re.compile(rb"HTTP/1\.1 (\d{3}).*?\r\n\r\n", re.DOTALL)
_LENGTH = re.compile(rb"\r\ncontent-length: (\d+)", re.IGNORECASE)
_OUTCOMES = {b"200": "ok", b"201": "ok", b"404": "miss"}


class HttpReader:
    """Parses the responses of one connection."""

    def __init__(self) -> None:
        self._rest = b""

    def expect(self, batch: Batch) -> None:
        """Do nothing, because each request has one response."""

    def feed(self, data: bytes) -> list[tuple[int, str]]:
        """Return (0, outcome) for each complete response."""
        data = self._rest + data
        replies = []
        start = 0
        while head := _HEAD.match(data, start):
            length = _LENGTH.search(head[0])
            end = head.end() + (int(length[1]) if length else 0)
            if end > len(data):
                break
            replies.append((0, _OUTCOMES.get(head[1], "failed")))
            start = end
        self._rest = data[start:]
        return replies


class HttpDialect:
    """HTTP/1.1 with JSON bodies."""

    reader = HttpReader

    def __init__(self, job: Job) -> None:
        self._job = job

    def batch(self, requests: Sequence[Request]) -> Batch:
        """Encode requests. The length of their responses is not known."""
        return Batch(b"".join(map(self._encode, requests)), len(requests), -1, "h" * len(requests))

    def _encode(self, request: Request) -> bytes:
        if request.is_read:
            return b"GET /api/v1/cache/%b HTTP/1.1\r\nHost: localhost\r\n\r\n" % request.key
        value = payload_of(self._job, request.key).decode()
        body = json.dumps({"key": request.key.decode(), "value": value, "ttl": self._job.ttl_s or None}).encode()
        head = b"POST /api/v1/cache HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        return b"%bContent-Length: %d\r\n\r\n%b" % (head, len(body), body)

    def is_suspect(self, data: bytes) -> bool:
        """Return True, because responses are always parsed."""
        return True

"""The subset of RESP2 that the benchmarks need. A SET followed by WAIT counts only once a replica has confirmed it."""

from collections import deque

import attrs

from dynacache.cli.bench.load.job import Batch

READ = "r"
"""The reply to a GET."""
WRITE = "w"
"""The reply to a SET, which completes the request."""
UNCONFIRMED = "u"
"""The reply to a SET that a WAIT will confirm."""
CONFIRMATION = "c"
"""The reply to a WAIT: it completes every unconfirmed SET before it."""


@attrs.define
class RespReader:
    """Parses the replies of one connection."""

    _rest: bytes = b""
    _expected: deque[str] = attrs.field(factory=deque)
    _unconfirmed: list[str] = attrs.field(factory=list)

    def expect(self, batch: Batch) -> None:
        """Announce the replies that come next."""
        self._expected.extend(batch.kinds)

    def feed(self, data: bytes) -> list[tuple[int, str]]:
        """Return (0, outcome) for each request that is answered now; raises ValueError for anything unexpected."""
        data = self._rest + data
        replies: list[tuple[int, str]] = []
        start = 0
        while (end := data.find(b"\r\n", start)) >= 0:
            head = data[start : start + 1]
            word = data[start + 1 : end]
            end += 2
            if head == b"$" and word != b"-1":
                end += int(word) + 2
                if end > len(data):
                    break
            self._take(head, word, replies)
            start = end
        self._rest = data[start:]
        return replies

    def _take(self, head: bytes, word: bytes, replies: list[tuple[int, str]]) -> None:
        if head not in (b"+", b"-", b":", b"$") or not self._expected:
            raise ValueError(f"unexpected reply {(head + word)[:60]!r}")
        kind = self._expected.popleft()
        outcome = "failed" if head == b"-" else "miss" if head + word == b"$-1" else "ok"
        if kind == UNCONFIRMED:
            self._unconfirmed.append(outcome)
        elif kind == CONFIRMATION:
            confirmed = head == b":" and word != b"0"
            replies.extend((0, each if confirmed else "failed") for each in self._unconfirmed)
            self._unconfirmed.clear()
        else:
            replies.append((0, outcome))


def encode_command(*words: bytes) -> bytes:
    """Encode a Redis command."""
    return b"*%d\r\n" % len(words) + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])

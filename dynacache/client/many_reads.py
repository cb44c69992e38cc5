"""`get_many` in two rounds: one message for each node brings the plain hits, and ordinary reads bring the rest."""

from collections.abc import Callable, Iterable
from typing import Any, Final

from dynacache.client.calls import Call
from dynacache.client.many import found_values, get_calls
from dynacache.client.options import Duration
from dynacache.client.requests import LevelName, Requests
from dynacache.client.values import Key, encode_keys, listed
from dynacache.errors import ProtocolError
from dynacache.types import Level
from dynacache.wire.messages import GET, GET_HITS, HITS, HITS_LIMIT_KEYS, PAYLOAD_RAW
from dynacache.wire.requests import LEVEL_AT, TIMEOUT_AT

Grouping = Callable[[list[bytes]], Iterable[list[bytes]]]
"""Returns the keys that each node should be asked for. It may leave keys out."""

_LEAST_KEYS: Final = 8
"""With fewer, the risk of a second round trip outweighs the gain."""
_TIMEOUT_AT, _LEVEL_AT = TIMEOUT_AT[GET_HITS], LEVEL_AT[GET]
_LEAST_TIMEOUT_S: Final = 0.001


def get_many(
    requests: Requests,
    keys: Iterable[Key],
    *,
    level: LevelName | None = None,
    timeout: Duration | None = None,
    max_staleness: Duration | None = None,
) -> "ManyReads":
    """Return a dict of the keys that exist and their values, in the order given.

    If any read fails, raises that error with a note of how many failed.
    """
    return ManyReads(requests, listed("keys", keys), (level, timeout, max_staleness))


class ManyReads:
    """Run the calls of `first`, then those of `second`, and take the `result`."""

    def __init__(
        self, requests: Requests, keys: list[Key], options: tuple[LevelName | None, Duration | None, Duration | None]
    ) -> None:
        self._requests, self._keys, self._options = requests, keys, options
        self._encoded: list[bytes] = []
        self._asked: list[Call[Any]] = []
        self._values: dict[bytes, Any] = {}
        self._rest, self._calls = keys, list[Call[Any]]()

    def first(self, group: Grouping) -> list[Call[Any]]:
        """Return the requests for hits; none unless one replica may answer, without a session or a near cache."""
        requests = self._requests
        if len(self._keys) < _LEAST_KEYS or requests.near is not None or requests.is_of_session:
            return []
        (model,) = get_calls(requests, self._keys[:1], *self._options)
        level = model.message[_LEVEL_AT]
        if level > Level.ONE or requests.namespace in requests.strong:
            return []
        self._encoded = encode_keys(self._keys, requests.head)
        for keys in group(self._encoded):
            for start in range(0, len(keys), HITS_LIMIT_KEYS):
                message = [GET_HITS, 0, keys[start : start + HITS_LIMIT_KEYS], level, 0]
                call = Call[Any](message, _TIMEOUT_AT, keys[0], model.decode, True, False, model.timeout_s, once=True)
                self._asked.append(call)
        return self._asked

    def second(self, now_s: float) -> list[Call[Any]]:
        """Return ordinary reads of the keys that are still unknown, in what is left of the timeout."""
        if not self._asked:
            self._calls = get_calls(self._requests, self._keys, *self._options)
            return self._calls
        for asked in self._asked:
            self._take(asked)
        if len(self._values) == len(self._keys):
            self._rest = []
            return []
        self._rest = [key for key, name in zip(self._keys, self._encoded, strict=True) if name not in self._values]
        self._calls = get_calls(self._requests, self._rest, *self._options)
        silent = tuple({each.endpoint: None for each in self._asked if each.reply is None and each.endpoint})
        timeout_s = max(self._asked[0].deadline_s - now_s, _LEAST_TIMEOUT_S)
        for call in self._calls:
            call.timeout_s, call.tried = timeout_s, silent
        return self._calls

    def result(self, wall_ms: int) -> dict[Key, Any]:
        """Return the keys that exist with their values, in order, or raise the error of a read."""
        rest, hits = found_values(self._rest, self._calls, wall_ms), self._values
        if not hits:
            return rest
        if not self._rest:
            return dict(zip(self._keys, map(hits.__getitem__, self._encoded), strict=True))
        pairs = zip(self._keys, self._encoded, strict=True)
        return {key: hits[name] if name in hits else rest[key] for key, name in pairs if name in hits or key in rest}

    def _take(self, asked: Call[Any]) -> None:
        """Keep the values of a reply. Whatever is wrong with it is left for the ordinary reads to report."""
        reply, values, decode = asked.reply, self._values, self._requests.codec.decode
        if reply is None or reply[0] != HITS:
            return
        try:
            for name, flags, payload in zip(asked.message[2], reply[2], reply[3], strict=True):
                if payload is not None:
                    values[name] = payload if flags == PAYLOAD_RAW else decode(flags, payload)
        except (ProtocolError, AttributeError, IndexError, TypeError, ValueError):
            return

"""Plain requests: a get without options, a set with at most a TTL and tags, and the first read of a cached function.

Clients send these as bare messages. One gets its `Call` only when it needs the general path: to queue, to wait long, to
be retried, to be traced, or to pass through a session or a namespace that overrides ``run``.
"""

from collections.abc import Iterable
from typing import Any, Final

from dynacache.client.calls import Call
from dynacache.client.options import Duration, ttl_ms_of
from dynacache.client.requests import Requests
from dynacache.client.results import Reply
from dynacache.client.tags import appendix
from dynacache.client.unsettled import UNSETTLED
from dynacache.common.encoding.compression import compress
from dynacache.common.encoding.values import Key, encode_key, is_too_large
from dynacache.common.wire.messages import GET, SET
from dynacache.common.wire.requests import TIMEOUT_AT, position, set_request
from dynacache.errors import InvalidRequest
from dynacache.types import Level

KEY_AT: Final = position(GET, "key")
SET_TIMEOUT_AT: Final = TIMEOUT_AT[SET]
_STRONG: Final = int(Level.STRONG)


def plain_set(requests: Requests, key: Key, value: Any, ttl: Duration | None, tags: Iterable[Key]) -> list[Any] | None:
    """Return the message that `Requests.set` builds without further options.

    Return None if the write is strong or too large, or a database transaction may have to see it.
    """
    level = requests.options.write_level
    if level == _STRONG or requests.namespace in requests.strong or UNSETTLED:
        return None
    encoded = encode_key(key, requests.head)
    try:
        payload_flags, payload = requests.encode(value)
    except InvalidRequest as error:
        if is_too_large(error):
            return None
        raise
    if requests.namespace in requests.compressions:
        payload_flags, payload = compress(payload_flags, payload)
    message = set_request(encoded, payload_flags, payload, level, ttl_ms_of(ttl), requests.next_id())
    return message if tags == () else message + appendix(tags, None, conditional=False)


def plain_call(message: list[Any], hurried_s: float = 0.0) -> Call[Reply]:
    """Return the call of a plain request. Its result is the reply itself. ``hurried_s`` is the timeout of a load."""
    kind = message[0]
    call: Call[Reply] = Call(message, TIMEOUT_AT[kind], message[KEY_AT], _undecoded, True, kind == SET)
    if hurried_s:
        call.timeout_s = hurried_s
        call.hurried = True
    return call


def _undecoded(reply: Reply, _: Any, __: int) -> Reply:
    return reply

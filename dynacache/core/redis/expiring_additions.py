"""Joins an addition and the ``EXPIRE`` behind it into one request, as rate limiters and session stores send them.

The two are bare, the whole of a ``MULTI``, or one of its steps. The addition must leave its key in place whenever it
succeeds, so that the ``EXPIRE`` then answers 1. If it fails on what the key holds, the coordinator still sets the TTL
(``then_touch``).
"""

from collections.abc import Callable, Sequence
from typing import Final

from dynacache.common.wire.messages import BATCHED, ERROR, INCREMENT
from dynacache.common.wire.replies import Batched
from dynacache.common.wire.requests import ACCUMULATING, REQUESTS, position, positions
from dynacache.common.wire.rows import unpack
from dynacache.core.coordinator.request.parse import TTL_LIMIT_MS
from dynacache.core.events import Message
from dynacache.core.redis.client import Caller
from dynacache.core.redis.expiring_sets import plain_ttl_ms
from dynacache.core.redis.plans import Request

MULTI_NAMES: Final = frozenset((b"MULTI", b"multi"))
_DATE_UNITS_MS: Final = {b"EXPIREAT": 1000, b"expireat": 1000, b"PEXPIREAT": 1, b"pexpireat": 1}
EXPIRE_UNITS_MS: Final = {b"EXPIRE": 1000, b"expire": 1000, b"PEXPIRE": 1, b"pexpire": 1, **_DATE_UNITS_MS}
TRANSACTION_COUNT: Final = 4
"""``MULTI``, the addition, ``EXPIRE`` and ``EXEC``."""

_DATE_DIGITS_LIMIT: Final = 13
_EXEC_NAMES: Final = frozenset((b"EXEC", b"exec"))
_ZADD_NAMES: Final = frozenset((b"ZADD", b"zadd"))
_BEFORE_EXEC: Final = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n"
_DEFAULTS: Final = {kind: [kind, 0, *REQUESTS[kind].fields.values()] for kind in ACCUMULATING}
_TTL_AT: Final = positions("ttl_ms")
_THEN_TOUCH_AT: Final = positions("then_touch")
_TTL_ON_CREATE_AT: Final = position(INCREMENT, "ttl_on_create")


def is_whole_transaction(commands: Sequence[Sequence[bytes]]) -> bool:
    """Return whether commands that begin with ``MULTI`` go on with two others and ``EXEC``."""
    return len(commands) == TRANSACTION_COUNT and len(commands[-1]) == 1 and commands[-1][0] in _EXEC_NAMES


def ttl_ms_behind(addition: Sequence[bytes], following: Sequence[bytes], client: Caller) -> int:
    """Return the TTL if a valid addition can carry the command that follows it, or else 0."""
    if len(following) != 3:
        return 0
    name, key, amount = following
    has_options = addition[0] in _ZADD_NAMES and addition[2].isalpha()  # with XX, it may not create the key
    if name not in EXPIRE_UNITS_MS or key != addition[1] or has_options:
        return 0
    if name not in _DATE_UNITS_MS:
        return plain_ttl_ms(amount, EXPIRE_UNITS_MS[name])
    date_ms = plain_ttl_ms(amount, EXPIRE_UNITS_MS[name], _DATE_DIGITS_LIMIT)
    ttl_ms = date_ms - client.now_ms()
    return client.ttl_until(date_ms) if 0 < ttl_ms <= TTL_LIMIT_MS else 0


def with_touch(addition: Request, ttl_ms: int) -> Request:
    """Return the request that adds and then sets the TTL."""
    kind = addition[0]
    request = addition + _DEFAULTS[kind][len(addition) :]
    request[_TTL_AT[kind]] = ttl_ms
    request[_THEN_TOUCH_AT[kind]] = True
    if kind == INCREMENT:
        request[_TTL_ON_CREATE_AT] = False
    return request


def both_replies(reply: Message, encode: Callable[[Message], bytes]) -> list[bytes]:
    """Return the replies to the addition and the ``EXPIRE``. ``encode`` makes the first from its native reply."""
    is_touched = True
    if reply[0] == BATCHED:
        batched = unpack(Batched, reply)
        (_, *failure), (_, is_touched) = batched.answers
        reply = (ERROR, batched.rid, *failure)
    return [encode(reply), b":%d\r\n" % is_touched]


def joined_replies(reply: Message, encode: Callable[[Message], bytes], *, is_transaction: bool) -> bytes:
    """Return the replies to all the joined commands."""
    both = b"".join(both_replies(reply, encode))
    return b"%b*2\r\n%b" % (_BEFORE_EXEC, both) if is_transaction else both


def joined_errors(error: bytes, *, is_transaction: bool) -> bytes:
    """Return the replies to all the joined commands, after their request has failed as a whole."""
    return _BEFORE_EXEC + error if is_transaction else error + error

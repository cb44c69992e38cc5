"""Commands that set and read TTLs."""

from collections.abc import Sequence
from typing import Final

from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.wire.dates import as_duration
from dynacache.core.coordinator.request.parse import TTL_LIMIT_MS
from dynacache.core.redis import native
from dynacache.core.redis.arguments import INTEGER_MAX, INTEGER_MIN, integer
from dynacache.core.redis.client import Caller
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Plan, Steps
from dynacache.core.redis.replies import CommandError, shown
from dynacache.core.redis.table import SHORT_READ, WRITE, Group

command = Group("Keys")

_TTL_ONLY: Final = f"{WRITE} ttl_only"

_NO_TTL: Final = -1
_NO_KEY: Final = -2


def ttl_ms_of(client: Caller, amount: bytes, *, unit: bytes, name: str, must_be_positive: bool = False) -> int:
    """Parse an expiry of the command ``name``, whose ``unit`` is ``EX``, ``PX``, ``EXAT`` or ``PXAT``.

    Return the ``ttl_ms`` of its request, which is 0 for a time in the past and at most 100 years ahead.
    """
    given_ms = integer(amount)
    if unit in (b"EX", b"EXAT"):
        given_ms *= 1000
    now_ms = client.now_ms()
    is_absolute = unit in (b"EXAT", b"PXAT")
    expire_ms = given_ms if is_absolute else now_ms + given_ms
    minimum_ms = 1 if must_be_positive else INTEGER_MIN
    if expire_ms > INTEGER_MAX or given_ms < minimum_ms:
        raise CommandError(f"ERR invalid expire time in '{name}' command")
    ttl_ms = min(max(expire_ms - now_ms, 0), TTL_LIMIT_MS)
    return client.ttl_until(now_ms + ttl_ms) if is_absolute and ttl_ms else ttl_ms


@command("EXPIRE", -3, _TTL_ONLY, name="expire", unit=b"EX")
@command("PEXPIRE", -3, _TTL_ONLY, name="pexpire", unit=b"PX")
@command("EXPIREAT", -3, _TTL_ONLY, name="expireat", unit=b"EXAT")
@command("PEXPIREAT", -3, _TTL_ONLY, name="pexpireat", unit=b"PXAT")
def _expire(client: Caller, key: bytes, amount: bytes, *options: bytes, name: str, unit: bytes) -> Plan:
    conditions = _parse_conditions(options)
    ttl_ms = ttl_ms_of(client, amount, unit=unit, name=name)
    key = client.key(key)
    if conditions:
        now_ms = client.now_ms()
        return _expire_if(key, conditions, ttl_ms=ttl_ms, expire_ms=now_ms + as_duration(ttl_ms, now_ms))
    return native.send(native.touch(key, ttl_ms))


def _parse_conditions(options: Sequence[bytes]) -> set[bytes]:
    conditions = set()
    for option in options:
        if option.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise CommandError(f"ERR Unsupported option {shown(option)}")
        conditions.add(option.upper())
    if b"NX" in conditions and len(conditions) > 1:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in conditions and b"LT" in conditions:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return conditions


def _expire_if(key: bytes, conditions: set[bytes], *, ttl_ms: int, expire_ms: int) -> Steps[int]:
    """Set a key's TTL if its current expiry meets all conditions. ``expire_ms`` is the new expiry."""
    entry: Entry = yield native.fetch(key)
    if not entry.found:
        return 0
    has_ttl = entry.expire_ms > 0
    is_met = {
        b"NX": not has_ttl,
        b"XX": has_ttl,
        b"GT": has_ttl and expire_ms > entry.expire_ms,
        b"LT": not has_ttl or expire_ms < entry.expire_ms,
    }
    if not all(is_met[condition] for condition in conditions):
        return 0
    is_applied: bool = yield native.send(native.touch(key, ttl_ms))
    return is_applied


@command("PERSIST", 2, _TTL_ONLY)
def _persist(client: Caller, key: bytes) -> Steps[int]:
    return _expire_if(client.key(key), {b"XX"}, ttl_ms=NEVER_MS, expire_ms=0)


@command("TTL", 2, SHORT_READ, unit_ms=1000)
@command("PTTL", 2, SHORT_READ, unit_ms=1)
@command("EXPIRETIME", 2, SHORT_READ, unit_ms=1000, is_absolute=True)
@command("PEXPIRETIME", 2, SHORT_READ, unit_ms=1, is_absolute=True)
def _ttl(client: Caller, key: bytes, *, unit_ms: int, is_absolute: bool = False) -> Ask:
    def to_reply(entry: Entry) -> int:
        if not entry.found:
            return _NO_KEY
        if not entry.expire_ms:
            return _NO_TTL
        origin_ms = 0 if is_absolute else client.now_ms()
        time_ms = max(entry.expire_ms - origin_ms, 0)
        return (time_ms + unit_ms // 2) // unit_ms  # rounded to the nearest unit

    return native.fetch(client.key(key)).then(to_reply)

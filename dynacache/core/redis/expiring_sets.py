"""Recognises a plain SET with a TTL or with ``NX``, so that a session can translate it inline."""

from collections.abc import Sequence
from typing import Final

EXPIRING_SETS: Final = frozenset((b"SET", b"set", b"SETEX", b"setex", b"PSETEX", b"psetex"))
SETNX_NAMES: Final = frozenset((b"SETNX", b"setnx"))

_SET_NAMES: Final = frozenset((b"SET", b"set"))
_NX: Final = frozenset((b"NX", b"nx"))
_OPTION_UNITS_MS: Final = {b"EX": 1000, b"ex": 1000, b"PX": 1, b"px": 1}
_COMMAND_UNITS_MS: Final = {b"SETEX": 1000, b"setex": 1000, b"PSETEX": 1, b"psetex": 1}
DIGITS_LIMIT: Final = 9
"""A longer number may exceed the longest TTL."""


def value_and_ttl_ms(words: Sequence[bytes]) -> tuple[bytes, int] | None:
    """Parse one of ``EXPIRING_SETS``. Return None if it has other options, or a TTL that its handler must check."""
    if len(words) == 5 and words[0] not in _COMMAND_UNITS_MS:
        _, _, value, option, amount = words
        unit_ms = _OPTION_UNITS_MS.get(option)
    elif len(words) == 4:
        name, _, amount, value = words
        unit_ms = _COMMAND_UNITS_MS.get(name)
    else:
        return None
    ttl_ms = unit_ms and plain_ttl_ms(amount, unit_ms)
    return (value, ttl_ms) if ttl_ms else None


def value_and_ttl_ms_of_add(words: Sequence[bytes]) -> tuple[bytes, int] | None:
    """Parse ``SETNX``, or ``SET`` with ``NX`` and at most a TTL. Return None for any other command."""
    if len(words) == 3:
        return (words[2], 0) if words[0] in SETNX_NAMES else None
    if words[0] not in _SET_NAMES or len(words) not in (4, 6):
        return None
    name, key, value, *options = words
    if options[0] in _NX:
        del options[0]
    elif options.pop() not in _NX:
        return None
    return value_and_ttl_ms((name, key, value, *options)) if options else (value, 0)


def plain_ttl_ms(amount: bytes, unit_ms: int, digits_limit: int = DIGITS_LIMIT) -> int:
    """Parse a TTL, or return 0 for one that its command's handler must check."""
    is_plain = amount.isdigit() and len(amount) <= digits_limit and not amount.startswith(b"0")
    return int(amount) * unit_ms if is_plain else 0

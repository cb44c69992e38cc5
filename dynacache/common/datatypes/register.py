"""The register: a plain value, replaced as a whole. (HyperLogLog registers are in ``hyperloglog_registers``.)

A read returns the payload of the winning version. The other versions are its siblings. A register can be the base that
subtotals add to if it holds an integer, a finite float, or decimal digits as text or bytes.
"""

import math
import re
from typing import Final

import msgpack

from dynacache.common.versioning.attachments import ATTACHED, value_start
from dynacache.common.versioning.kernel import COMPRESSED, RAW

_NUMBER_LIMIT_BYTES: Final = 21
"""The longest encoded number: a string header, a sign and 19 digits."""

_DIGITS: Final = re.compile(rb"-?[0-9]{1,19}")
_DECIMAL: Final = re.compile(rb"[-+]?(?:[0-9]{1,40}\.?|[0-9]{0,40}\.[0-9]{1,40})(?:[eE][-+]?[0-9]{1,2})?")


def decimal_of(flags: int, payload: bytes) -> float | None:
    """Return the number that bytes such as ``b"2.5"`` spell, or None. A Redis client stores floats like this."""
    return float(payload) if flags == RAW and _DECIMAL.fullmatch(payload) else None


def number_of(flags: int, payload: bytes) -> int | float | None:
    """Return the number that a register's payload holds, or None. Strings of digits count."""
    if flags & ATTACHED:
        payload = payload[value_start(flags, payload, 0) :]
    if flags & COMPRESSED or not 1 <= len(payload) <= _NUMBER_LIMIT_BYTES:
        return None
    try:
        number = payload if flags & RAW else msgpack.unpackb(payload, raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException):  # TypeError: a map with unhashable keys
        return None
    if type(number) is bytes:
        return int(number) if _DIGITS.fullmatch(number) else None
    if type(number) is int:
        return number
    return number if type(number) is float and math.isfinite(number) else None

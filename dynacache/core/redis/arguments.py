"""Parses the arguments of commands, with Redis's rules and error messages."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from dynacache.core.redis.replies import NOT_AN_INTEGER, CommandError

INTEGER_MIN: Final = -(2**63)
INTEGER_MAX: Final = 2**63 - 1
NOT_A_FLOAT: Final = "ERR value is not a valid float"
_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_DOUBLE: Final = re.compile(
    rb"[-+]?(?:(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:e[-+]?[0-9]++)?|(?P<infinity>inf|infinity))", re.IGNORECASE
)


def syntax_error() -> CommandError:
    """Return the error for options that are unknown or do not go together."""
    return CommandError("ERR syntax error")


def wrong_count(name: str) -> CommandError:
    """Return the error for a wrong number of arguments."""
    return CommandError(f"ERR wrong number of arguments for '{name.lower()}' command")


def integer(text: bytes, error: str = NOT_AN_INTEGER) -> int:
    """Parse a signed 64-bit integer."""
    if not _INTEGER.fullmatch(text):
        raise CommandError(error)
    number = int(text)
    if not INTEGER_MIN <= number <= INTEGER_MAX:
        raise CommandError(error)
    return number


def at_least(minimum: int, text: bytes, error: str) -> int:
    """Parse an integer with a lower bound."""
    number = integer(text, error)
    if number < minimum:
        raise CommandError(error)
    return number


def count_of(text: bytes) -> int:
    """Parse the count of a pop."""
    return at_least(0, text, "ERR value is out of range, must be positive")


def double(text: bytes, error: str = NOT_A_FLOAT) -> float:
    """Parse a float. It may be infinite, but not NaN."""
    match = _DOUBLE.fullmatch(text)
    if match is None:
        raise CommandError(error)
    number = float(text)
    if math.isinf(number) and not match["infinity"]:  # a finite number has overflowed
        raise CommandError(error)
    return number


def timeout_ms_of(text: bytes) -> float:
    """Parse the timeout of a blocking command, which is given in seconds. 0 means that it waits forever."""
    seconds = double(text, "ERR timeout is not a float or out of range")
    if seconds < 0:
        raise CommandError("ERR timeout is negative")
    return seconds * 1000 if seconds else math.inf


def slice_of(start: bytes, stop: bytes) -> tuple[int, int | None]:
    """Turn an inclusive range of indexes into the bounds of a Python slice."""
    first = integer(start)
    last = integer(stop)
    if last in (-1, INTEGER_MAX):
        return first, None
    return first, last + 1


def pairs(name: str, arguments: Sequence[bytes]) -> list[tuple[bytes, bytes]]:
    """Group the arguments of the command ``name`` into pairs."""
    if len(arguments) % 2:
        raise wrong_count(name)
    return list(zip(arguments[::2], arguments[1::2], strict=True))


def one_of(word: bytes, *allowed: bytes) -> bytes:
    """Return a keyword in upper case. Raises a syntax error if it is not one of ``allowed``."""
    keyword = word.upper()
    if keyword not in allowed:
        raise syntax_error()
    return keyword


def each_option(arguments: Sequence[bytes], known: Mapping[bytes, int]) -> Iterator[tuple[bytes, Sequence[bytes]]]:
    """Yield options with their values. ``known`` gives the number of values that each takes."""
    position = 0
    while position < len(arguments):
        name = arguments[position].upper()
        if name not in known:
            raise syntax_error()
        end = position + 1 + known[name]
        if end > len(arguments):
            raise syntax_error()
        yield name, arguments[position + 1 : end]
        position = end


def options(arguments: Sequence[bytes], known: Mapping[bytes, int]) -> dict[bytes, Sequence[bytes]]:
    """Parse options in any order. If an option is repeated, the last one wins."""
    return dict(each_option(arguments, known))


def named_values(arguments: Sequence[bytes], *names: bytes) -> dict[bytes, bytes]:
    """Parse options that take one value each, such as ``MATCH pattern COUNT count``."""
    return {name: value for name, (value,) in each_option(arguments, dict.fromkeys(names, 1))}


def counted_keys(
    arguments: Sequence[bytes], *, too_few_error: str = "ERR syntax error"
) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """Split ``numkeys key [key ...] rest`` into the keys and the rest."""
    numkeys, *rest = arguments
    count = at_least(1, numkeys, "ERR numkeys should be greater than 0")
    if count > len(rest):
        raise CommandError(too_few_error)
    return rest[:count], rest[count:]

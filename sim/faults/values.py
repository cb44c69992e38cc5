"""Reads the values that users give in scenario files and to the fixture."""

import difflib
import math
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, TypeVar

from dynacache.common.parsing import parse_duration
from dynacache.errors import InvalidOption

from .wording import seconds

T = TypeVar("T")


class Mistake(ValueError):
    """Something that a user asked for is invalid. ``key`` is the argument or setting, as it was written."""

    def __init__(self, text: str, key: str = "") -> None:
        super().__init__(text)
        self.key = key


def unexpected(key: str, value: object, expected: str) -> Mistake:
    """Return the mistake of a wrong value."""
    return Mistake(f"got {key} {value!r:.80}, expected {expected}", key)


def choices(given: object, valid: Collection[str]) -> str:
    """List the valid choices, and name the one that was probably meant."""
    close = difflib.get_close_matches(str(given)[:80].lower(), valid, 1, 0.7)
    return f"one of {', '.join(valid)}" + "".join(f" (did you mean {each}?)" for each in close)


def plain_key(key: str) -> str:
    """Return a key in lower case and with underscores."""
    return re.sub("[- ]", "_", key.strip().lower())


def table(
    value: object, name: str, valid: Collection[str] | None = None, homes: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Return a table with plain keys. ``homes`` says where the keys of other tables belong."""
    if not isinstance(value, dict):
        raise unexpected(name, value, "a table" + (f" with {', '.join(valid)}" if valid else ""))
    found = {}
    for written, item in value.items():
        key = plain_key(written)
        if key in found:
            raise Mistake(f"{key!r:.80} is given twice", key)
        if valid is not None and key not in valid:
            home = f"; it belongs {homes[key]}" if homes and key in homes else ""
            raise Mistake(f"unknown setting {written!r:.80}, expected {choices(key, valid)}{home}", key)
        found[key] = item
    return found


def parsed(parse: Callable[[object, str], T], value: object, key: str) -> T:
    """Read a value with a parser of `dynacache.common.parsing`."""
    try:
        return parse(value, key)
    except InvalidOption as error:
        raise Mistake(str(error), key) from None


def duration(value: object, key: str, least_s: float = 0.0, most_s: float = math.inf) -> float:
    """Return the seconds of a number, or of text such as "30s"."""
    value_s = parsed(parse_duration, value, key)
    if not least_s <= value_s <= most_s:
        raise unexpected(key, value, seconds(least_s) + (f" to {seconds(most_s)}" if most_s < math.inf else " or more"))
    return value_s


def number(value: object, key: str, least: float, most: float) -> float:
    """Return a number within bounds, which may be quoted."""
    found = _as_float(value)
    if not least <= found <= most:
        raise unexpected(key, value, f"a number from {least:,} to {most:,}")
    return found


def whole(value: object, key: str, least: int, most: int) -> int:
    """Return a whole number within bounds, which may be quoted."""
    found = _as_float(value)
    if not (found.is_integer() and least <= found <= most):
        raise unexpected(key, value, f"a whole number from {least:,} to {most:,}")
    return int(found)


def share(value: object, key: str) -> float:
    """Return the share of 0.1 or "10%"."""
    text = str(value).strip()
    found = _as_float(text[:-1]) / 100 if text.endswith("%") else _as_float(value)
    if not 0 <= found <= 1:
        raise unexpected(key, value, 'a share from 0 to 1, or a percentage such as "10%"')
    return found


def listed(value: object) -> list[object]:
    """Return the items of a collection, or of text with commas. Anything else is one item."""
    if isinstance(value, str):
        return [each.strip() for each in value.split(",")]
    if isinstance(value, set | frozenset):
        return sorted(value, key=str)
    return list(value) if isinstance(value, Iterable) else [value]


def _as_float(value: object) -> float:
    try:
        return float(str(value))
    except ValueError:
        return math.nan

"""Lua values as the functions written in Python see them.

A string is ``bytes``, and a number is ``int`` or ``float``. A table is read without its metatable, so that none of the
script's code runs while the limits are checked from Python.
"""

from collections.abc import Sequence
from itertools import chain
from typing import Any, Final

from lupa.lua51 import LuaRuntime, lua_type

from dynacache.core.redis.lua.budget import DEPTH_LIMIT, Budget, LimitExceeded

LuaValue = Any
"""A value from or for Lua. Tables and functions are objects of lupa, which has no type information."""

_TYPES: Final[dict[type, str]] = {bytes: "string", int: "number", float: "number", bool: "boolean", type(None): "nil"}
_INTEGER_END: Final = 2**63


class LuaError(Exception):
    """An error that the script can catch."""

    def __init__(self, value: LuaValue) -> None:
        """``value`` is the message, or the Lua value to raise."""
        super().__init__(value)
        self.value = value.encode() if type(value) is str else value


class Results(list[LuaValue]):
    """The return values of a function that returns none or several."""


def type_of(value: LuaValue) -> str:
    """Return the name of a value's type in Lua."""
    return _TYPES.get(type(value)) or str(lua_type(value))


def to_int64(number: float) -> int:
    """Cast a number to a 64-bit integer as C does on x86-64, where an overflow gives the lowest integer."""
    return int(number) if -_INTEGER_END <= number < _INTEGER_END else -_INTEGER_END


def number_text(number: float) -> bytes:
    """Return a number as Lua prints it."""
    return b"%.14g" % number


def _parse_number(text: bytes) -> float | None:
    """Return the number that Lua reads from a string, or None."""
    if len(text) >= 64 or b"_" in text:  # Python would accept underscores
        return None
    try:
        if b"x" in text.lower():
            return float.fromhex(text.decode())
        return float(text)
    except (ValueError, OverflowError):
        return None


class Arguments:
    """The arguments of a library function. Positions count from 0."""

    def __init__(self, name: str, values: Sequence[LuaValue]) -> None:
        self.name = name
        self.values = values

    def string(self, index: int) -> bytes:
        """Return a string argument. A number is converted."""
        value = self._value_at(index)
        if type_of(value) == "number":
            return number_text(value)
        if type(value) is not bytes:
            raise self._expected(index, "string")
        return value

    def number(self, index: int) -> float:
        """Return a number argument. A numeric string is converted."""
        value = self._value_at(index)
        if type(value) is bytes:
            value = _parse_number(value)
        if type_of(value) != "number":
            raise self._expected(index, "number")
        return float(value)

    def error(self, index: int, reason: str) -> LuaError:
        """Return the error for an invalid argument."""
        _library, _, function = self.name.partition(".")
        return LuaError(f"bad argument #{index + 1} to '{function}' ({reason})")

    def _value_at(self, index: int) -> LuaValue:
        return self.values[index] if index < len(self.values) else None

    def _expected(self, index: int, kind: str) -> LuaError:
        actual = type_of(self.values[index]) if index < len(self.values) else "no value"
        return self.error(index, f"{kind} expected, got {actual}")


class Tables:
    """Reads and builds Lua tables within a script's budget."""

    def __init__(self, runtime: LuaRuntime, null: LuaValue, is_negative_zero: LuaValue, budget: Budget) -> None:
        self.runtime = runtime
        self.null = null
        """The value of ``cjson.null``."""
        self._is_negative_zero = is_negative_zero
        self.budget = budget

    def items(self, table: LuaValue, depth: int) -> list[tuple[LuaValue, LuaValue]]:
        """Return the keys and values of a table that lies ``depth`` tables deep."""
        _check_depth(depth)
        allocate = self.budget.allocate
        items = []
        for key, value in table.items():
            key_bytes = len(key) if type(key) is bytes else 0
            value_bytes = len(value) if type(value) is bytes else 0
            allocate(1, key_bytes + value_bytes)
            has_lost_sign = type(value) is int and value == 0 and self._is_negative_zero(table, key)
            items.append((key, -0.0 if has_lost_sign else value))
        return items

    def to_lua(self, value: Any, none: LuaValue = None, depth: int = 0) -> LuaValue:
        """Convert a Python value. Its lists and dicts become tables, and None becomes ``none``."""
        kind = type(value)
        if kind is bytes:
            self.budget.allocate(1, len(value))
            return value
        self.budget.allocate(1)
        if kind is list or kind is chain:
            _check_depth(depth)
            return self.runtime.table_from([self.to_lua(item, none, depth + 1) for item in value])
        if kind is dict:
            _check_depth(depth)
            fields = {self.to_lua(key): self.to_lua(item, none, depth + 1) for key, item in value.items()}
            return self.runtime.table_from(fields)
        if kind is int:
            return float(value)
        return none if value is None else value


def too_deep() -> LimitExceeded:
    """Return the error for the limit on nesting."""
    return LimitExceeded(f"{DEPTH_LIMIT} nested tables")


def _check_depth(depth: int) -> None:
    if depth >= DEPTH_LIMIT:
        raise too_deep()

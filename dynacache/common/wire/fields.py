"""Checks the byte strings of a client's request. MessagePack libraries easily send text in their place."""

from typing import Final

from dynacache.errors import InvalidRequest

_MESSAGEPACK_TYPES: Final = {str: "str", int: "int", float: "float", bool: "bool", list: "array", dict: "map"}


def checked_bytes(name: str, value: object, least_bytes: int, most_bytes: int) -> bytes:
    """Return a field's value. Raises InvalidRequest unless it is a byte string of such a length."""
    if type(value) is not bytes:
        found = "nil" if value is None else _MESSAGEPACK_TYPES.get(type(value), type(value).__name__)
        raise InvalidRequest(f"{name}: expected bin, got {found}")
    if not least_bytes <= len(value) <= most_bytes:
        expected = f"{least_bytes} to {most_bytes}" if least_bytes else f"at most {most_bytes}"
        raise InvalidRequest(f"{name}: got {len(value)} bytes, expected {expected} bytes")
    return value

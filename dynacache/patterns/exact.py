"""Encodes a loader's result so that a hit returns the same types as the miss did.

A plain ``set`` stores a tuple as a list, which would change what a cached function returns. Here tuples stay tuples.
Named tuples and enum members would lose their attributes, so they are refused like other classes.
"""

import enum
from typing import Any, Final

import attrs
import msgpack

from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.results import Written
from dynacache.client.serializers import BUILT_IN, Codec
from dynacache.client.values import TUPLE, Key, encode_value, pack_checked
from dynacache.errors import InvalidRequest

__all__ = ["encode_exact", "set_exactly"]

_SCALARS: Final = frozenset({str, int, float, bool, type(None), bytes})


def encode_exact(value: object) -> tuple[int, bytes]:
    """Return (payload flags, payload). Raises InvalidRequest."""
    encoded = encode_value(value)
    if type(value) in _SCALARS or (marked := _marked(value)) is value:
        return encoded
    return encoded[0], pack_checked(marked)


_EXACT: Final = Codec(encode_exact)


def set_exactly(requests: Requests, key: Key, value: Any, **options: Any) -> Call[Written]:
    """Return the ``set`` of a loaded value. A client's own serializer decides the types for itself."""
    call = requests.set(key, value, **options)
    if requests.codec is BUILT_IN and _marked(value) is not value:
        return attrs.evolve(requests, codec=_EXACT).set(key, value, **options)
    return call


def _marked(value: Any) -> Any:
    """Return a checked value with its tuples replaced by extension values; the same object if it has none."""
    if isinstance(value, enum.Enum) or (isinstance(value, tuple) and type(value) is not tuple):
        raise InvalidRequest(f'a {type(value).__name__} would lose its type in the cache; use serializer="pickle"')
    if not isinstance(value, dict | list | tuple):
        return value
    inside = list(value.values()) if isinstance(value, dict) else value
    marked = inside if _SCALARS.issuperset(map(type, inside)) else [_marked(each) for each in inside]
    if isinstance(value, tuple):
        return msgpack.ExtType(TUPLE, pack_checked(marked))
    if marked is inside or all(new is old for new, old in zip(marked, inside, strict=True)):
        return value
    return dict(zip(value, marked, strict=True)) if isinstance(value, dict) else marked

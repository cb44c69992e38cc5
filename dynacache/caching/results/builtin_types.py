"""Encodes a loader's result so that a hit returns the same types as the miss did.

A plain ``set`` stores a tuple as a list, which would change what a cached function returns. Here tuples stay tuples.
The encoded result is decoded again, and refused if any part comes back as another type. Under pickle, each class
decides what it comes back as.
"""

from collections.abc import Callable
from typing import Any, Final

import msgpack

from dynacache.client.serializers import Codec
from dynacache.common.encoding.extensions import unfrozen
from dynacache.common.encoding.values import TUPLE, decode_value, encode_value, pack_checked
from dynacache.errors import InvalidRequest, ProtocolError

_SCALARS: Final = frozenset({str, int, float, bool, type(None), bytes})


class _Text(str):
    """A string that is pickled, and comes back as a plain one."""

    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (str.__str__(self),)


def storable(value: Any) -> Any:
    """Strings bypass the serializer as UTF-8, which cannot hold the lone surrogates of an undecodable file name."""
    if type(value) is str and not value.isascii():
        try:
            value.encode()
        except UnicodeEncodeError:
            return _Text(value)
    return value


def encode_exact(value: object) -> tuple[int, bytes]:
    """Return (payload flags, payload). Raises InvalidRequest."""
    flags, payload = encode_value(value)
    if type(value) not in _SCALARS and not _is_native(value):
        if (marked := _marked(value)) is not value:
            payload = pack_checked(marked)
        _check_types(value, _read_back(value, decode_value, flags, payload))
    return flags, payload


def encode_checked(codec: Codec, value: object) -> tuple[int, bytes]:
    """Like `encode_exact`, with any serializer."""
    if codec.is_built_in and type(value) is not bytes:  # the Django backend has its own form for bytes
        return encode_exact(value)
    flags, payload = codec.encode(storable(value) if codec.is_pickle else value)
    decoded = _read_back(value, codec.decode, flags, payload)
    if not codec.is_pickle:
        _check_types(value, decoded)
    return flags, payload


def _is_native(value: Any) -> bool:
    """Return whether a checked value has only lists, dicts and scalars, whose types MessagePack itself keeps."""
    if type(value) is dict and _SCALARS.issuperset(map(type, value)):
        value = value.values()
    elif type(value) is not list:
        return False
    if _SCALARS.issuperset(map(type, value)):
        return True
    return all(map(_is_native, [each for each in value if type(each) not in _SCALARS]))


def _read_back(value: Any, decode: Callable[[int, bytes], Any], flags: int, payload: bytes) -> Any:
    try:
        return decode(flags, payload)
    except ProtocolError as error:
        raise InvalidRequest(f"a {type(value).__name__} could not be read back from the cache: {error}") from error


def _check_types(value: Any, decoded: Any) -> None:
    """Raise InvalidRequest unless every part of a value has the same type after decoding."""
    pairs: list[tuple[Any, Any, tuple[Any, ...]]] = [(value, decoded, ())]
    while pairs:
        old, new, outer = pairs.pop()
        is_container = isinstance(old, dict | list | tuple | set | frozenset)
        is_same_type = type(old) is type(new) or unfrozen(type(old)) is unfrozen(type(new))
        if not is_same_type or (is_container and len(old) != len(new)):
            raise InvalidRequest(f"a {type(old).__name__} would lose its type in the cache")
        if not is_container:
            continue
        if any(new is each for each in outer):
            return  # a serializer that restores cycles, as pickle does, also restores types
        inside = list(zip(old, new, strict=True))
        if not isinstance(old, list | tuple):  # the order may have changed
            equal = {each: each for each in new}
            inside = [(one, equal.get(one, other)) for one, other in inside]
        if isinstance(old, dict):
            inside += [(old[one], new[other]) for one, other in inside]
        outer = (*outer, new)
        pairs += [(a, b, outer) for a, b in inside if type(a) is not type(b) or type(a) not in _SCALARS]


def _marked(value: Any) -> Any:
    """Return a checked value with its tuples replaced by extension values; the same object if it has none."""
    if not isinstance(value, dict | list | tuple):
        return value
    inside = list(value.values()) if isinstance(value, dict) else value
    marked = inside if _SCALARS.issuperset(map(type, inside)) else [_marked(each) for each in inside]
    if isinstance(value, tuple):
        return msgpack.ExtType(TUPLE, pack_checked(marked))
    if marked is inside or all(new is old for new, old in zip(marked, inside, strict=True)):
        return value
    return dict(zip(value, marked, strict=True)) if isinstance(value, dict) else marked

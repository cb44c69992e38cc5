"""Values come back as they went, or are refused before they go."""

import collections
import contextlib
import enum
import threading
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.encoding.values import (
    DEPTH_LIMIT,
    INTEGER_MAX,
    INTEGER_MIN,
    decode_value,
    encode_element,
    encode_key,
    encode_value,
    listed,
)
from dynacache.common.wire.messages import PAYLOAD_MSGPACK, PAYLOAD_RAW, VALUE_LIMIT_BYTES
from dynacache.errors import InvalidRequest, ProtocolError

TEXT = st.text(st.characters(codec="utf-8"))
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(INTEGER_MIN, INTEGER_MAX)
    | st.floats(allow_nan=False)
    | TEXT
    | st.binary(max_size=50)
    | st.datetimes(timezones=st.none() | st.just(UTC) | st.just(timezone(timedelta(hours=-5, seconds=1))))
    | st.dates()
    | st.times(timezones=st.none() | st.just(UTC))
    | st.timedeltas()
    | st.decimals(allow_nan=False)
    | st.uuids()
)
VALUES = st.recursive(
    SCALARS | st.sets(SCALARS | st.tuples(SCALARS, st.frozensets(SCALARS))) | st.frozensets(SCALARS),
    lambda inside: st.lists(inside, max_size=5) | st.dictionaries(SCALARS, inside, max_size=5),
    max_leaves=20,
)


@pytest.mark.slow
@pytest.mark.every_python
@given(VALUES)
def test_round_trip(value: Any) -> None:
    flags, payload = encode_value(value)
    assert decode_value(flags, payload) == value
    assert type(decode_value(flags, payload)) is type(value)


@pytest.mark.slow
@pytest.mark.every_python
@given(VALUES)
def test_an_element_of_a_list_comes_back(value: Any) -> None:
    element = decode_value(PAYLOAD_MSGPACK, encode_element(value))
    assert element == value
    assert type(element) is type(value)


@pytest.mark.slow
@pytest.mark.every_python
@given(st.dictionaries(SCALARS, VALUES, max_size=5))
def test_the_order_of_keys_does_not_matter_to_an_element(value: dict[Any, Any]) -> None:
    turned = dict(reversed(value.items()))
    assert encode_element([value]) == encode_element((turned,))
    assert encode_element(1) != encode_element(1.0) != encode_element(True)


def test_what_is_no_value_is_no_element() -> None:
    with pytest.raises(InvalidRequest):
        encode_element([object()])


@given(st.binary())
def test_bytes_travel_untouched(value: bytes) -> None:
    assert encode_value(value) == (PAYLOAD_RAW, value)
    assert decode_value(PAYLOAD_RAW, value) is value


@given(st.integers() | st.floats() | st.dictionaries(st.tuples(st.integers()), st.none()))
def test_whatever_is_accepted_can_be_decoded(value: Any) -> None:
    try:
        flags, payload = encode_value(value)
    except InvalidRequest:
        return
    assert repr(decode_value(flags, payload)) == repr(value)


@given(st.binary(max_size=200))
def test_arbitrary_payloads_decode_or_are_refused(payload: bytes) -> None:
    with contextlib.suppress(ProtocolError):
        decode_value(PAYLOAD_MSGPACK, payload)


@given(st.integers(0, 20), st.binary(max_size=40) | TEXT.map(str.encode))
def test_arbitrary_extensions_decode_or_are_refused(code: int, data: bytes) -> None:
    with contextlib.suppress(ProtocolError):
        decode_value(PAYLOAD_MSGPACK, msgpack.packb(msgpack.ExtType(code, data)))


def test_sets_nested_without_end_are_refused() -> None:
    payload = b"\x01"
    for _ in range(2000):
        payload = msgpack.packb(msgpack.ExtType(8, b"\x91" + payload))
    with pytest.raises(ProtocolError, match="too deeply"):
        decode_value(PAYLOAD_MSGPACK, payload)


def test_time_zone_fold_and_precision_are_kept() -> None:
    values = [datetime(2025, 10, 26, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=fold) for fold in (0, 1)]
    assert repr(decode_value(*encode_value([*values, Decimal("1.10")]))) == repr([*values, Decimal("1.10")])


def test_an_unknown_time_zone_becomes_its_offset() -> None:
    payload = msgpack.packb(msgpack.ExtType(1, b"2025-01-01T12:00:00+01:00 0 Nowhere/Town"))
    assert decode_value(PAYLOAD_MSGPACK, payload) == datetime(2025, 1, 1, 11, tzinfo=UTC)


def test_equal_sets_are_equal_list_elements() -> None:
    assert list({0, 8}) != list({8, 0})
    assert encode_element({0, 8}) == encode_element({8, 0})


def test_a_thread_can_encode_while_another_is_in_the_middle_of_a_value() -> None:
    class Switching(dict[str, int]):
        def items(self) -> Any:
            thread = threading.Thread(target=lambda: others.append(encode_value("other")))
            thread.start()
            thread.join()
            return super().items()

    others: list[tuple[int, bytes]] = []
    assert decode_value(*encode_value(["first", Switching(a=1)])) == ["first", {"a": 1}]
    assert {decode_value(*other) for other in others} == {"other"}


class Colour(enum.IntEnum):
    """A subclass of int."""

    RED = 1


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ((1, (2, 3)), [1, [2, 3]]),
        ({"a": (1,)}, {"a": [1]}),
        (collections.OrderedDict(a=1), {"a": 1}),
        (Colour.RED, 1),
        ([Colour.RED], [1]),
        (bytearray(b"x"), b"x"),
        (memoryview(b"xy"), b"xy"),
        ([bytearray(b"x")], [b"x"]),
    ],
)
def test_near_types_become_the_plain_one(value: Any, expected: Any) -> None:
    assert decode_value(*encode_value(value)) == expected


@pytest.mark.parametrize(
    ("value", "reported"),
    [
        (object(), "got object"),
        ({1j}, "got complex"),
        ([{2**64}], "integer"),
        ({"a": [object()]}, "got object"),
        ({(1, 2): 3}, "dict key"),
        (1j, "got complex"),
        (2**64, "integer"),
        ([-(2**63) - 1], "integer"),
        ("\ud800", "surrogates"),
        (["\ud800"], "surrogates"),
        (msgpack.ExtType(1, b""), "got ExtType"),
        ([msgpack.Timestamp(1)], "got Timestamp"),
        (b"x" * (VALUE_LIMIT_BYTES + 1), "at most"),
        ("x" * VALUE_LIMIT_BYTES, "at most"),
    ],
)
def test_what_would_not_come_back_is_refused(value: Any, reported: str) -> None:
    with pytest.raises(InvalidRequest, match=reported):
        encode_value(value)
    assert encode_value([1]) == (PAYLOAD_MSGPACK, b"\x91\x01"), "a refusal must not spoil the next value"


def test_the_largest_value_is_accepted() -> None:
    assert len(encode_value(b"x" * VALUE_LIMIT_BYTES)[1]) == VALUE_LIMIT_BYTES


def nested(depth: int) -> Any:
    """A value of this many lists inside one another."""
    value: Any = 1
    for _ in range(depth):
        value = [value]
    return value


def test_depth() -> None:
    assert decode_value(*encode_value(nested(DEPTH_LIMIT))) == nested(DEPTH_LIMIT)
    with pytest.raises(InvalidRequest, match="deep"):
        encode_value(nested(DEPTH_LIMIT + 1))
    endless: list[Any] = []
    endless.append(endless)
    with pytest.raises(InvalidRequest, match="deep"):
        encode_value(endless)


def test_keys() -> None:
    assert encode_key("ä") == b"\xc3\xa4"
    assert encode_key(b"\xff") == b"\xff"
    assert encode_key("x" * 1024) == b"x" * 1024


@pytest.mark.parametrize("key", ["", b"", "x" * 1025, "ä" * 513, "\ud800", 7, None, bytearray(b"x")])
def test_bad_keys_are_refused(key: Any) -> None:
    with pytest.raises(InvalidRequest, match="a key"):
        encode_key(key)


def test_several_are_a_list_and_not_the_letters_of_one() -> None:
    assert listed("keys", (key for key in ("a", "b"))) == ["a", "b"]
    for one in ("user:7", b"user:7", 7):
        with pytest.raises(InvalidRequest, match="expected a list of keys"):
            listed("keys", one)  # type: ignore[arg-type]

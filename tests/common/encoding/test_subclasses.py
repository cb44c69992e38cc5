"""A subclass is stored as its base type only if nothing is lost."""

import collections
import enum
import math
import time
import uuid
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from django.utils.safestring import SafeString
from sqlalchemy.ext.mutable import MutableDict, MutableList, MutableSet
from werkzeug.datastructures import MultiDict

from dynacache import InvalidRequest
from dynacache.common.encoding.values import decode_value, encode_element, encode_value

NOON = datetime(2026, 5, 4, 12, tzinfo=UTC)
PLAIN = ["a", 1, 1.5, b"a", {"a": 1}, [1], {1}, NOON, NOON.date(), NOON.timetz(), timedelta(1), Decimal(1)]


class Missing(datetime):
    """Like pandas' NaT, it keeps its meaning in its behavior."""

    __hash__ = datetime.__hash__

    def __eq__(self, other):
        return False


class Money(Decimal):
    __slots__ = ("currency",)


class Attributes(dict):
    def __init__(self, **items):
        super().__init__(items)
        self.__dict__ = self


class Status(enum.StrEnum):
    PAID = "paid"


def as_subclass(value):
    _, arguments, *_ = value.__reduce__() if type(value).__module__ != "builtins" else (None, [value])
    return type("Special", (type(value),), {})(*arguments)


def in_euros(value):
    value.currency = "EUR"
    return value


@pytest.mark.parametrize("plain", PLAIN, ids=repr)
def test_a_subclass_is_refused_once_it_has_an_attribute(plain):
    value = as_subclass(plain)
    assert repr(decode_value(*encode_value(value))) == repr(plain)
    for encode in (encode_value, encode_element, lambda value: encode_value({"rows": [value]})):
        with pytest.raises(InvalidRequest, match=f"Special holds more than a {type(plain).__name__},"):
            encode(in_euros(value))


@pytest.mark.parametrize(
    "value",
    [Missing(1, 1, 1), {Missing(1, 1, 1): 1}, in_euros(Money(1)), MultiDict([("a", 1), ("a", 2)]), time.gmtime(0)],
)
def test_other_ways_to_hold_more_are_refused(value):
    with pytest.raises(InvalidRequest, match="holds more"):
        encode_value(value)


@pytest.mark.parametrize(
    "value",
    [
        *(Money(1), Attributes(a=1), Status.PAID, {Status.PAID: 1}, SafeString("a"), collections.Counter("a")),
        *(collections.defaultdict(list, a=[1]), type("Id", (uuid.UUID,), {})(int=1)),
    ],
)
def test_a_subclass_that_adds_nothing_is_stored(value):
    assert decode_value(*encode_value(value)) == value


@pytest.mark.parametrize("plain", [{"id": 7}, [{"id": 7}]], ids=repr)
def test_attributes_that_a_class_leaves_out_of_its_pickle_are_no_data(plain):
    """``serializer.data`` of Django REST framework refers to its serializer in this way."""
    base = type(plain)
    value = type("Returned", (base,), {"__reduce__": lambda self: (base, (base(self),))})(plain)
    value.serializer = object()
    assert decode_value(*encode_value(value)) == plain


def test_a_copy_of_a_field_of_the_base_is_no_attribute():
    value = as_subclass(timedelta(seconds=1))
    value._seconds = 1  # as in pandas
    assert decode_value(*encode_value(value)) == value


def test_a_subclass_of_float_can_be_nan():
    assert math.isnan(decode_value(*encode_value(as_subclass(math.nan))))


@pytest.mark.parametrize("value", [MutableDict(a=1), MutableDict(), MutableList([1]), MutableSet({1})], ids=repr)
def test_the_tracked_containers_of_sqlalchemy_are_stored(value):
    value._parents[Money] = "column"
    assert decode_value(*encode_value(value)) == value


@pytest.mark.parametrize("plain", PLAIN, ids=repr)
def test_a_private_attribute_can_be_data(plain):
    value = as_subclass(plain)
    value._currency = "EUR"
    with pytest.raises(InvalidRequest, match="holds more"):
        encode_value(value)

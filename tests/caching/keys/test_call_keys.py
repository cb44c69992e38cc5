"""Keys are stable, and different calls have different keys."""

import collections
import dataclasses
import enum
import functools
import hashlib
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import PurePosixPath

import attrs
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache import InvalidRequest
from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.keys.descriptions import describe


def pair(a, b=None):
    pass


def named(**options):
    pass


@dataclasses.dataclass
class Query:
    text: str
    page: int = dataclasses.field(default=1, repr=False, compare=False)


class Model(pydantic.BaseModel):
    text: str
    _tenant: str = ""


class Colour(enum.StrEnum):
    RED = "red"


class Row:
    def __init__(self, number):
        self.number = number

    def __cache_key__(self):
        return self.number


def key_of(*args, key=None, ignore=(), function=pair, **kwargs):
    return KeyMaker(function, key, (), ignore).key(args, kwargs)


def test_the_format_is_fixed():
    assert key_of(7, "é") == key_of(b="é", a=7) == f"{__name__}.pair(7,'\\xe9')"
    assert key_of({"y": {2, 1}, "x": [(1.5,)]}) == f"{__name__}.pair({{'y':<1,2>,'x':[(1.5)]}},None)"
    assert key_of("x" * 5000).endswith(f"(#{hashlib.sha256(b'%r,None' % ('x' * 5000)).hexdigest()})")


def test_lookalikes_differ():
    values = [1, 1.0, True, "1", b"1", (1,), [1], {1}, {1: 1}, Decimal(1), None, "None", (), [], {}, set(), Row(1)]
    values += ["red", Colour.RED, Query("a"), Query("a", 2), Model(text="a"), {"text": "a"}, PurePosixPath("1"), Query]
    values += [date(2020, 1, 1), datetime(2020, 1, 1, tzinfo=UTC), "2020-01-01", ("1", "1"), ("1','1",)]
    assert len({describe(value) for value in values}) == len(values)


def test_the_order_of_a_dict_counts():
    assert describe({"a": 1, "b": 2}) != describe({"b": 2, "a": 1})
    assert key_of(function=named, a=1, b=2) != key_of(function=named, b=2, a=1)
    ordered = collections.OrderedDict(a=1, b=2)
    moved = ordered.copy()
    moved.move_to_end("a")
    assert describe(ordered) != describe(moved)


@given(st.lists(st.tuples(*[st.text(":%3Aa", max_size=3)] * 2), unique=True))
def test_fields_of_a_template_do_not_run_together(calls):
    assert len({key_of(*call, key="k:{a}:{b}") for call in calls}) == len(calls)


def test_templates():
    assert key_of("a:b", key="user:{a}") == "user:a:b"
    assert key_of(Query("t"), {"id": 7}, key="{{{a.text}}}:{b[id]:03}") == "{t}:007"
    assert key_of(Colour.RED, key="colour:{a}") == "colour:red"
    assert key_of(1, 2, key=lambda a, b: f"sum:{a + b}") == "sum:3"
    assert key_of(object(), 2, ignore=["a"]) == f"{__name__}.pair(2)"
    assert KeyMaker(pair, None, ["a:{a}", "all"], ()).tags((7,), {}) == [b"a:7", b"all"]


def test_self_is_identified_by_its_attributes():
    class Service:
        def __init__(self, state):
            self.state = state

        def find(self):
            pass

    keys = [key_of(Service(state), function=Service.find) for state in (1, 1, 2)]
    assert keys[0] == keys[1] != keys[2]
    with pytest.raises(InvalidRequest, match=r"self: .* object; .*ignore="):
        key_of(Service(object()), function=Service.find)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"key": "{c}"}, r"\{c\} is not one of the function's parameters \(a, b\)"),
        ({"key": "{}"}, "parameters"),
        ({"key": "{a"}, "template"),
        ({"key": "{a}{b}"}, "separator"),
        ({"key": 7}, "template"),
        ({"key": "k:{a}"}, "cannot make a key from the type object"),
        ({}, "cannot make a key from the type object"),
        ({"ignore": ["c"]}, "parameters"),
        ({"function": lambda a: a}, "needs key="),
        ({"function": functools.partial(pair, 1)}, "needs key="),
    ],
)
def test_refusals(options, text):
    with pytest.raises(InvalidRequest, match=text):
        key_of(object(), **options)


def test_a_value_that_contains_itself():
    endless = []
    endless.append(endless)
    with pytest.raises(InvalidRequest, match="nested"):
        describe(endless)


@attrs.define
class Slotted:
    text: str


@pytest.mark.parametrize("body", [{}, {"__slots__": ("_tenant",)}], ids=["dict", "slots"])
@pytest.mark.parametrize("base", [Query, Slotted, list, set, str])
def test_undeclared_attributes_count(base, body):
    kind = type("Scoped", (base,), body)
    values = [kind("t") for _ in range(3)]
    for value, tenant in zip(values, "aab", strict=True):
        value._tenant = tenant
    assert describe(values[0]) == describe(values[1]) != describe(values[2])


def test_hidden_state_counts_or_is_refused():
    first, second = Model(text="t"), Model(text="t")
    second._tenant = "b"
    assert describe(Model(text="t")) == describe(first) != describe(second)
    assert describe(collections.defaultdict(int)) != describe(collections.defaultdict(list))
    masked = type("Masked", (str,), {"__str__": lambda _: "***"})
    assert describe(masked("a")) != describe(masked("b"))
    for instance in (type("Jobs", (collections.deque,), {})([1]), type("Rows", (list,), {})([object()])):
        with pytest.raises(InvalidRequest, match="cannot make a key"):
            describe(instance, is_self=True)

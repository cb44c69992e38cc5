"""Results that hold the application's classes come back as their function's annotation describes them."""

import collections
import dataclasses
import enum
import functools
import math
import uuid
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, NamedTuple, Optional, Self, TypedDict, TypeVar
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest

from dynacache import InvalidRequest, ProtocolError
from sim.cluster import SimulatedCluster

T = TypeVar("T")


class Colour(enum.Enum):
    RED = "red"


class Access(enum.IntFlag):
    READ, WRITE = 1, 2


class Point(NamedTuple):
    x: int
    colour: Colour = Colour.RED


@dataclasses.dataclass(frozen=True, slots=True)
class Tree:
    label: Any
    children: "tuple[Tree, ...]" = ()


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]
    first: T | None = None

    def __post_init__(self):
        self.items = self.items * 2
        self.undeclared = (1, 2)


@attrs.frozen
class Price:
    _cents: int = attrs.field(converter=lambda euros: 100 * euros)
    at: Point | None = None


class Row(TypedDict):
    point: Point


class Address(pydantic.BaseModel):
    city: str = "Rome"
    colour: Colour = Colour.RED


class User(pydantic.BaseModel, extra="allow"):
    name: str = pydantic.Field(alias="userName")
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)
    addresses: list[Annotated[Address, pydantic.Field(title="a")]] = []
    friend: Optional["User"] = None
    site: pydantic.HttpUrl | None = None
    anything: Any = None


class Strict(pydantic.BaseModel, strict=True):
    colour: Colour


class Envelope(pydantic.BaseModel, Generic[T]):
    data: T


class Flat(Address):
    floor: int = 1

    @classmethod
    def vacant(cls) -> list[Self] | None:
        return [cls()]


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Private(pydantic.BaseModel):
    _tenant: str = ""


def private():
    value = Private()
    value._tenant = "a"
    return value


ANYTHING = [datetime(2020, 1, 1, tzinfo=ZoneInfo("Europe/Rome")), Decimal("1.0"), b"\xff", (1,), math.inf]
ADA = User(userName="Ada", addresses=[Address()], site="https://example.com", anything=ANYTHING, more=1)


@pytest.fixture(scope="module")
def client():
    return SimulatedCluster.start(1, nodes=1).client()


@pytest.fixture
def cache(client):
    return client.namespace(uuid.uuid4().hex)


def returning(annotation, value):
    def load() -> annotation:
        load.calls += 1
        return value

    load.calls = 0
    return load


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Colour, Colour.RED),
        (Literal[Colour.RED, 1], Colour.RED),
        (dict[Colour, set[Access]], {Colour.RED: {Access.READ | Access.WRITE}}),
        (collections.abc.Sequence[Point | Tree | None], (Point(1), None, Tree((1, {2})))),
        (tuple[Point, int] | tuple[Point, Tree], (Point(1), Tree(1))),
        ("Tree", Tree("a", (Tree("b"),))),
        (Page[Price], Page([Price(2, Point(1))], Price(3))),
        (list[Row], [{"point": Point(1)}]),
        (Annotated[User | None, "x"], User(userName="Bo", friend=ADA)),
        (dict[str, list[User]], {"a": [ADA]}),
        (Address, Flat()),
        (User, User(userName="a", addresses=[Flat()])),
        (User, User(userName="a", anything=Colour.RED)),
        (Private, private()),
        (dict[str, Point], collections.OrderedDict(a=Point(1))),
        (Envelope[Point], Envelope(data=Point(1))),
        (Strict, Strict(colour=Colour.RED)),
        (Envelope[Point], Envelope[Point](data=Point(1))),
    ],
)
def test_a_hit_returns_what_the_miss_did(cache, annotation, value):
    function = cache.cached(ignore="value")(returning(annotation, value))
    assert function() is value
    assert (function(), repr(function()), function.__wrapped__.calls) == (value, repr(value), 1)
    with pytest.raises(ProtocolError, match="holds objects"):
        cache.get(function.key())


def test_self_in_an_annotation_names_the_class_of_the_method(cache):
    for _ in range(2):
        assert cache.get_or_load("k", Flat.vacant, strict=True) == [Flat()]
    assert cache.get_or_load("k", returning(list[Flat] | None, None)) == [Flat()]


def test_a_model_remembers_which_fields_were_set(cache):
    cache.get_or_load("k", functools.partial(returning(User, ADA)))
    hit = cache.get_or_load("k", returning(User, None))
    assert hit.model_dump(exclude_unset=True) == ADA.model_dump(exclude_unset=True)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (User, User(userName="a", anything=Access.READ)),
        (Login, Login(password="x")),
        (Tree, Tree(Point(1))),
        (dict[str, Point], collections.defaultdict(private)),
        (Any, Point(1)),
        ("Undefined", Point(1)),
        (range, range(1)),
    ],
)
def test_a_result_that_would_change_is_refused_unless_a_serializer_keeps_it(cache, annotation, value):
    with pytest.raises(InvalidRequest, match="serializer"):
        cache.get_or_load("k", returning(annotation, value), strict=True)
    assert cache.cached(key="k", serializer="pickle")(returning(annotation, value))() is value
    assert cache.get_or_load("k", pytest.fail, serializer="pickle") == value
    assert cache.get_or_load("k", lambda: "no pickle is loaded") == "no pickle is loaded"


def test_a_plain_result_keeps_its_format(cache):
    cache.get_or_load("k", returning(list[Point] | dict, {"a": (1,)}))
    assert cache.get("k") == {"a": (1,)}


def test_the_readers_annotation_decides_what_is_built(cache):
    before, after = (dataclasses.make_dataclass("Item", fields) for fields in (["a"], ["a", ("b", int, 0)]))
    for value in (before(1), after(1, 2), Point(1), Tree(1)):
        assert cache.get_or_load("k", returning(type(value), value)) is value
    assert cache.get_or_load("k", lambda: "unannotated") == "unannotated"


def test_a_value_is_loaded_again_after_the_type_of_a_field_has_changed(cache):
    for content in (1, "one"):
        value = dataclasses.make_dataclass("Item", [("a", type(content))])(content)
        assert cache.get_or_load("k", returning(type(value), value)) is value


@pytest.mark.parametrize(
    ("old", "annotation", "new"),
    [
        ({"city": "Rome"}, Address | None, Address()),
        ({}, Row, {"point": Point(1)}),
        ("red", Colour, Colour.RED),
        ((1, "red"), "Point", Point(1)),
        ([{"city": "Rome"}], list[Address], [Address()]),
        ({"a": [{}]}, dict[str, list[Tree]], {"a": [Tree(1)]}),
        ((1, {}), tuple[int, Tree], (1, Tree(1))),
    ],
)
def test_plain_data_from_an_earlier_release_is_not_returned_for_a_class(cache, old, annotation, new):
    cache.cached(key="k")(lambda: old)()
    function = cache.cached(key="k")(returning(annotation, new))
    assert (function(), function(), function.__wrapped__.calls) == (new, new, 1)


@pytest.mark.parametrize(
    ("annotation", "value"), [(list[Tree], []), (Tree, None), (Tree | dict, {}), (Row, {"point": 1}), (str, 1)]
)
def test_plain_data_that_stands_for_no_class_is_a_hit(cache, annotation, value):
    cache.set("k", value)
    assert cache.cached(key="k")(returning(annotation, "loaded"))() == value


def test_a_function_that_returns_a_dict_for_its_annotated_model_has_hits(cache):
    for _process in range(2):
        function = cache.cached(key="k")(returning(Address, {"city": "Rome"}))
        assert (function(), function(), function.__wrapped__.calls) == ({"city": "Rome"}, {"city": "Rome"}, 1)

"""Models, as applications write them, are restored with the same state."""

import abc
import collections
import dataclasses
import enum
import functools
import ipaddress
import re
import weakref
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, NamedTuple, TypedDict

import attrs
import pydantic
import pytest
from dateutil import tz

from dynacache.caching.results.object_encoding import Shape
from dynacache.common.encoding.values import decode_value
from dynacache.common.wire.messages import PAYLOAD_MSGPACK


class State(enum.StrEnum):
    NEW = "new"


class Product(pydantic.BaseModel, use_enum_values=True, frozen=True):
    discount: float = 0
    deposit: Decimal = 0
    state: State = State.NEW
    note: str = None
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: 100 * euros)] = 0
    margin: int = pydantic.Field(0, exclude=True)
    at: Annotated[datetime, pydantic.PlainSerializer(lambda at: at.year)] = None
    site: pydantic.HttpUrl | None = None
    file: Path | None = None

    @pydantic.computed_field
    @functools.cached_property
    def label(self) -> str:
        return f"{self.cents} cents"


class Products(pydantic.RootModel[list[Product]]):
    pass


class Rule(pydantic.BaseModel):
    pattern: re.Pattern
    size: pydantic.ByteSize
    host: pydantic.IPvAnyAddress
    weight: float = 0


@pydantic.dataclasses.dataclass
class Checked:
    price: float = 0


@dataclasses.dataclass
class Order:
    product: Product = None
    tags: list[str] = None
    state: State = "new"
    file: Path = Path("a")
    host: ipaddress.IPv4Address = None
    more: Any = None


class Payment(abc.ABC):
    @abc.abstractmethod
    def fee(self): ...


@dataclasses.dataclass(slots=True)
class Card(Payment):
    order: Order

    def fee(self):
        return 1


@attrs.frozen(cache_hash=True)
class Hashed:
    name: str


class Doubled:
    def __get__(self, instance, owner):
        return 0 if instance is None else vars(instance)["size"]

    def __set__(self, instance, value):
        vars(instance)["size"] = 2 * value


class Elsewhere(weakref.WeakKeyDictionary):
    __hash__ = object.__hash__
    __set__ = weakref.WeakKeyDictionary.__setitem__

    def __get__(self, instance, owner):
        return instance and self.get(instance)


@dataclasses.dataclass
class Box:
    size: int = Doubled()


@dataclasses.dataclass(eq=False)
class Hollow:
    size: int = Elsewhere()


FULL = Product(state="new", cents=2, margin=3, at="2020-01-01T00:00+01:00", site="https://example.com", file="a")


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Product, Product()),
        (Product, FULL),
        (Product, FULL.model_copy(update={"discount": "none"})),
        (Product, Product.model_construct(cents="1")),
        (Products, Products([FULL])),
        (Rule, Rule(pattern="a+", size="1kB", host="::1")),
        (Rule, Rule(pattern="a+", size="1kB", host="::1", weight=2)),
        (Checked, Checked()),
        (Order, Order()),
        (Order, Order(FULL, ("a",), State.NEW, host=ipaddress.IPv4Address(1), more={(1, 2): Order()})),
        (Order, Order(more=[collections.Counter("aab"), collections.deque([1], 2), bytearray(1)])),
        (dict[date, list[Order]], collections.defaultdict(list, {date.min: [Order()]})),
        (list[Payment], [Card(Order())]),
        (set[Hashed], {Hashed("a")}),
        (Box, Box(1)),
        (Order, Order(more=[each.replace(tzinfo=UTC) for each in (datetime.min, datetime.max)])),  # noqa: DTZ901
    ],
)
def test_another_process_restores_the_same_object(annotation, value):
    restored = Shape(annotation).decode(Shape(annotation).encode(value))
    assert restored == value
    assert type(restored) is type(value)
    assert repr(restored) == repr(value).replace("TzInfo(3600)", repr(timezone(timedelta(hours=1))))
    assert getattr(restored, "model_fields_set", None) == getattr(value, "model_fields_set", None)


def circular():
    order = Order()
    order.more = [order, order]
    return order


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        (Order(more=Box()), "does not name Box"),
        (Order(more=range(1)), "range needs a serializer"),
        (Order(more=datetime(2020, 1, 1, tzinfo=tz.tzstr("CET-1CEST"))), "time zone"),
        (Hollow(1), "lose its field size"),
        (circular(), "refers to itself"),
    ],
)
def test_a_refusal_names_its_cause(value, cause):
    with pytest.raises((ValueError, RecursionError), match=cause):
        Shape(type(value)).encode(value)


def test_stored_data_builds_no_class_outside_the_readers_annotation():
    with pytest.raises(ValueError, match="not defined here"):
        Shape(Order | object).decode(Shape(Box).encode(Box()))


def test_a_subclass_with_other_fields_is_not_restored():
    releases = [dataclasses.make_dataclass("Base", []) for _ in range(2)]
    old, new = (
        dataclasses.make_dataclass("Child", [name], bases=(base,)) for name, base in zip("ab", releases, strict=True)
    )
    with pytest.raises(ValueError, match="other fields"):
        Shape(new.__base__).decode(Shape(old.__base__).encode(old(1)))


class Line(pydantic.BaseModel):
    at: datetime
    count: int = 1


class Pair(NamedTuple):
    state: State
    lines: set[int] | list[Line]


class Sheet(TypedDict):
    pair: Pair


@dataclasses.dataclass
class Folder:
    sheets: dict[str, tuple[Sheet, int]]
    parent: "Folder | None" = None


FOLDER = Folder({"a": ({"pair": Pair(State.NEW, [Line(at=datetime(2020, 1, 1, tzinfo=UTC))])}, 1)}, Folder({}))


def test_a_result_of_release_0_3_is_read():
    digest, data = decode_value(
        PAYLOAD_MSGPACK,
        bytes.fromhex(
            "92c408d55e2f7329acd56682a67368656574739192a1619281a47061697292a34e45579201920093c282a26174c71c013230"
            "32302d30312d30315430303a30303a30302b30303a3030203020a5636f756e74019191a5636f756e7401a6706172656e7492"
            "0082a673686565747390a6706172656e749201c0"
        ),
    )
    assert repr(Shape(Folder).reader_for(digest)(data)) == repr(FOLDER)
    assert Shape(Order).reader_for(digest) is None

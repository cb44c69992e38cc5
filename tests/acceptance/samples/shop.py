"""An application that caches results, with only the public names that each release had.

Its module name, function names and classes decide the keys and shapes of the stored samples, so do not change them.
"""

import dataclasses
import enum
import functools
from datetime import UTC, datetime
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

import pydantic

import dynacache

TTL = 30 * 365 * 86400
OPTIONS = ("negative_ttl", "stale_while_revalidate", "early_refresh")

loads = []
"""The functions that ran because of a miss."""


class Plan(enum.Enum):
    FREE = 1
    PAID = 2


@dataclasses.dataclass
class User:
    number: int
    plan: Plan


class Line(NamedTuple):
    product: UUID
    price: Decimal


class Order(pydantic.BaseModel):
    placed: datetime
    notes: list[str]


@dataclasses.dataclass
class Basket:
    """It is stored as a pickle."""

    items: set


def user(number) -> User:
    loads.append("user")
    return User(number, Plan.PAID)


def lines(order, *, currency="EUR") -> list[Line]:
    loads.append("lines")
    return [Line(UUID(int=7), Decimal("1.10"))]


def order(number) -> Order | None:
    loads.append("order")
    return Order(placed=datetime(2020, 1, 2, tzinfo=UTC), notes=["gift"])


def search(*arguments):
    loads.append("search")
    return {"found": [1, 2.5, "three", b"four"]}


def user_names(number):
    loads.append("user_names")
    return ["ann", "bob"]


def basket(number):
    loads.append("basket")
    return Basket({number})


def loaded(value):
    loads.append(type(value).__name__)
    return value


def cached_results(address, secret, release):
    """Yield each result as the cache returns it, with what it must equal, as far as a release could store it."""
    with dynacache.Client(address, secret=secret, timeout=60) as client:
        calls = [
            (user, 1),
            (lines, "a b"),
            (order, 2),
            (search, "text", 3, None, True, 1.5, b"bytes"),
            (search, (1, 2), Plan.FREE, UUID(int=7), Decimal("1.10")),
            (search, "long" * 500),
        ]
        for function, *arguments in calls:
            yield from _through(client.cached(ttl=TTL, timeout=60), function, *arguments)
        yield from _through(client.cached(ttl=TTL, key="user:{number}", tags=["users"], timeout=60), user, 2)
        for option in OPTIONS if release == "0.3.0" else (*OPTIONS, "stale_if_error"):
            yield from _through(client.namespace(option).cached(ttl=TTL, timeout=60, **{option: 60}), user, 4)
        yield client.get_or_load("loaded", functools.partial(loaded, [1, "two"]), ttl=TTL), [1, "two"]
    for serializer, function in (("pickle", basket), ("json", user_names)):
        with dynacache.Client(address, secret=secret, timeout=60, serializer=serializer) as client:
            yield from _through(client.cached(ttl=TTL, timeout=60), function, 5)
    yield from _django_results(address, secret)


def _through(decorator, function, *arguments):
    expected = function(*arguments)
    loads.pop()
    yield decorator(function)(*arguments), expected


def _django_results(address, secret):
    from dynacache.contrib.django import DynacacheCache

    cache = DynacacheCache(address, {"OPTIONS": {"secret": secret, "timeout": 60}})
    for value in ("text", 7, ("a", 1), bytearray(b"bytes"), Basket({1})):
        yield cache.get_or_set(type(value).__name__, functools.partial(loaded, value), TTL), value
    cache.close()

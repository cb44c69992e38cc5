"""``set`` stores the models that cached functions store, and ``type=`` reads them."""

import asyncio
import dataclasses
import enum
import http
import logging
import pathlib
import threading
import types
import uuid
from datetime import UTC, datetime
from typing import Annotated, Any, Generic, TypeVar

import attrs
import pydantic
import pytest

import dynacache
from dynacache import Client, InvalidRequest, NearCache, ProtocolError, UncertainError

T = TypeVar("T")


class Role(enum.Enum):
    ADMIN = "admin"


@dataclasses.dataclass
class User:
    name: str
    role: Role | None = None
    extra: Any = None


@dataclasses.dataclass
class Admin(User):
    pass


@attrs.frozen
class Point:
    place: tuple[int, int]


class Order(pydantic.BaseModel):
    buyer: User
    placed: datetime = datetime(2026, 5, 4, tzinfo=UTC)


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]


ADA = User("Ada", Role.ADMIN)


@pytest.fixture
def url():
    return f"memory://models/{uuid.uuid4().hex}?timeout=60s"


@pytest.fixture(params=["plain", "compressed", "near", "pickle"])
def cache(url, request):
    options = {"near": {"near_cache": NearCache(max_staleness=600)}, "pickle": {"serializer": "pickle"}}
    with Client(url, **options.get(request.param, {})) as client:
        if request.param == "compressed":
            client.configure({"compression": "zstandard"})
        yield client


@pytest.fixture
def plain(url):
    with Client(url) as client:
        yield client


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (ADA, User),
        (User("a" * 10_000), Annotated[User, "large"]),
        (Admin("Grace"), User | None),
        (None, User | None),
        (Point((1, 2)), Point),
        (Order(buyer=ADA), Order),
        ([ADA, Admin("Grace")], list[User]),
        ([], list[User]),
        ({"a": (ADA, Point((1, 2)))}, dict[str, tuple[User, Point]]),
        (Page([ADA]), Page[User]),
    ],
    ids=lambda each: type(each).__name__,
)
def test_every_read_returns_the_model(cache, value, kind):
    keys = [f"k{number}" for number in range(10)]
    cache.set_many(dict.fromkeys(keys, value))
    for _ in range(2):
        assert cache.get("k0", "none", type=kind) == cache.fetch("k0", "none", type=kind).value == value
        assert cache.get_many([*keys, "absent"], type=kind) == dict.fromkeys(keys, value)
    assert cache.get_and_set("k0", value, type=kind) == cache.get_and_delete("k0", type=kind) == value
    assert cache.get("k0", "none", type=kind) == "none"


@pytest.mark.parametrize("stored", [{"name": "Ada"}, b"raw", "text", Point((1, 2)), [ADA], Order(buyer=ADA)], ids=str)
def test_a_value_of_another_type_is_a_miss_that_can_be_replaced(cache, stored):
    keys = [f"k{number}" for number in range(10)]
    cache.set_many(dict.fromkeys(keys, stored))
    for _ in range(2):
        assert [cache.get("k0", "none", type=User), cache.get_many(keys, type=User)] == ["none", {}]
    missed = cache.fetch("k0", "none", type=User)
    assert [missed.found, missed.value] == [False, "none"]
    assert cache.compare_and_set("k0", missed.version, ADA)
    with pytest.raises(UncertainError, match="was applied") as caught:
        cache.get_and_delete("k1", type=User)
    assert caught.value.payload


def test_a_model_with_other_fields_is_a_miss(plain):
    old, new, again = (dataclasses.make_dataclass("Product", fields) for fields in (["a"], ["a", "b"], ["a"]))
    plain.set("k", old(1))
    assert [plain.get("k", type=new), plain.get("k", type=again)] == [None, again(1)]


def test_cached_functions_and_plain_calls_read_each_others_models(plain):
    @plain.cached(key="user:{name}", ttl=60, strict=True)
    def user(name) -> User | None:
        return User(name)

    assert user("Alan") == plain.get("user:Alan", type=User)
    plain.set_many({"user:Ada": ADA, "user:Grace": Point((1, 2)), "user:Linus": [ADA]})
    assert [user("Ada"), user("Grace"), user("Linus")] == [ADA, User("Grace"), User("Linus")]


def test_pipelines_batches_and_the_async_client(plain, url):
    async def main():
        async with dynacache.connect(url) as cache:
            await cache.set("k", ADA, ttl=60)
            return await cache.get("k", type=User), await cache.get_many(["k"], type=User)

    assert asyncio.run(main()) == (ADA, {"k": ADA})
    for queue in (plain.pipeline(), plain.atomic()):
        with queue:
            queue.replace("k", Point((1, 2)))
            queue.get("k", type=Point)
        assert queue.results[1] == Point((1, 2))


def test_a_read_without_a_type_says_what_to_pass(plain):
    plain.set("k", ADA)
    with pytest.raises(ProtocolError, match="type=") as raised:
        plain.get("k")
    assert isinstance(raised.value, InvalidRequest)


@pytest.mark.parametrize("kind", [int, list[str], Role, "User", ADA, [User], 7])
def test_a_type_must_name_a_model(plain, kind):
    plain.set("k", ADA)
    for read in (plain.get, plain.fetch, plain.get_and_delete):
        with pytest.raises(InvalidRequest, match="expected a dataclass"):
            read("k", type=kind)
    assert plain.exists("k")


def circular():
    users = [User("Ada")]
    users[0].extra = users
    return users


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        (User("Ada", extra=threading.Lock()), "lock needs a serializer"),
        (User("Ada", extra=Point((1, 2))), "does not name Point"),
        (User("a" * 2**24), "at most"),
        (circular(), "refers to itself"),
        (pathlib.Path(), "other types need a serializer"),
        (User, "got type"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_value_that_could_not_be_read_is_refused(plain, value, cause):
    with pytest.raises(InvalidRequest, match=cause):
        plain.set("k", value)


def test_collections_and_messages_refuse_models_because_they_have_no_type(plain):
    for store in (plain.list("l").push_left, lambda value: plain.hash("h").set("f", value)):
        with pytest.raises(InvalidRequest, match="got User"):
            store(ADA)
    with pytest.raises(InvalidRequest, match="got User"):
        plain.publish("news", ADA)


def check_advice(plain, caplog, function, may_annotate):
    caplog.set_level(logging.WARNING)
    plain.cached(key="k", ttl=60)(function)()
    assert ["annotate the" in caplog.text, 'serializer="pickle"' in caplog.text] == [may_annotate, True]
    pickled = plain.cached(key="k", ttl=60, serializer="pickle", strict=True)(function)
    assert repr(pickled()) == repr(pickled())
    assert pickled.statistics().hits == 1


@pytest.mark.parametrize("function", [lambda: [ADA], pathlib.Path.cwd])
def test_a_cached_function_gets_only_advice_that_works(plain, caplog, function):
    check_advice(plain, caplog, function, may_annotate=True)


@pytest.mark.slow  # the test extra has no NumPy
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_function_that_returns_an_array_is_not_told_to_annotate(plain, caplog, is_nested):
    import numpy

    def annotated_array() -> numpy.ndarray:
        return numpy.zeros(3)

    function = (lambda: {"a": numpy.zeros(3)}) if is_nested else annotated_array
    check_advice(plain, caplog, function, may_annotate=False)


class Status(enum.StrEnum):
    PAID = "paid"


@dataclasses.dataclass
class Invoice:
    status: str


def test_an_enum_that_the_reader_does_not_name_is_its_value(plain):
    plain.set("k", [Invoice(Status.PAID), Status.PAID, {Status.PAID: http.HTTPStatus.OK}])
    invoice, status, codes = plain.get("k", type=list[Invoice | str | dict])
    assert repr([invoice.status, status, codes]) == "['paid', 'paid', {'paid': 200}]"
    assert plain.get("k", type=list[Invoice | Status | dict])[1] is Status.PAID
    changed = enum.StrEnum("Status", ["PAID", "OPEN"])
    assert plain.get("k", type=list[Invoice | changed | dict]) is None


def test_a_cached_function_does_not_turn_an_enum_into_text(plain):
    @plain.cached(ttl=60)
    def invoice() -> Invoice:
        return Invoice(Status.PAID)

    assert invoice().status is invoice().status is Status.PAID


@pytest.mark.parametrize("declared", [list[Invoice], "list[Invoice]"])
def test_attrs_can_name_a_class_without_an_annotation(plain, declared):
    order = attrs.make_class("Order", {"invoices": attrs.field(type=declared)})
    plain.set("k", order([Invoice("paid")]))
    assert plain.get("k", type=order) == order([Invoice("paid")])


def nested_lists(depth):
    annotation = User
    for _ in range(depth):
        annotation = list[annotation]
    return annotation


def test_a_type_that_is_nested_too_deeply_is_refused(plain):
    with pytest.raises(InvalidRequest, match="nested too deeply"):
        plain.get("k", type=nested_lists(2000))


def test_a_type_near_the_recursion_limit_works_or_is_refused(plain):
    """Which of the two depends on the version of Python."""
    try:
        outcome = plain.get("k", "missing", type=nested_lists(300))
    except InvalidRequest as error:
        outcome = str(error)
    assert outcome in ("missing", "type: it is nested too deeply")


@dataclasses.dataclass
class Pair:
    left: Any
    right: Any


@pytest.mark.parametrize("pair", [Pair, lambda *both: list(both)])
def test_shared_references_are_not_followed_beyond_the_size_limit(plain, pair):
    values = [Pair(1, 2)]
    for _ in range(60):
        values.append(pair(values[-1], values[-1]))
    with pytest.raises(InvalidRequest, match="can be at most"):
        plain.set("k", Pair(values[-1], None))
    plain.set("k", Pair(values[13], None))
    assert plain.get("k", type=Pair).left == values[13]


def test_a_read_without_a_type_is_the_callers_mistake(plain):
    plain.set("k", User("Ada"))
    for read in (plain.get, plain.fetch, lambda key: plain.get_many([key])):
        with pytest.raises(dynacache.RequestError, match="type=User"):
            read("k")


class Row(pydantic.BaseModel):
    """It keeps SQLAlchemy's state beside its fields, as a table of SQLModel does."""

    id: int


def row_with(*, relationships, has_identity, **attributes):
    mapper = types.SimpleNamespace(relationships=dict.fromkeys(relationships))
    row = Row(id=1)
    vars(row).update(attributes, _sa_instance_state=types.SimpleNamespace(mapper=mapper, has_identity=has_identity))
    return row


@pytest.mark.parametrize(
    ("row", "cause"),
    [
        (row_with(relationships=["lines"], has_identity=True), "relationship 'lines'"),
        (row_with(relationships=["lines"], has_identity=False, lines=[Row(id=2)]), "relationship 'lines'"),
        (row_with(relationships=[], has_identity=True, total=42), "cannot store"),
    ],
)
def test_a_model_that_holds_more_than_its_dump_is_refused(plain, row, cause):
    with pytest.raises(InvalidRequest, match=cause):
        plain.set("k", [row])


@pytest.mark.parametrize(("relationships", "has_identity"), [([], True), (["lines"], False)])
def test_a_row_without_related_rows_is_stored(plain, relationships, has_identity):
    plain.set("k", row_with(relationships=relationships, has_identity=has_identity))
    assert plain.get("k", type=Row) == Row(id=1)

"""A cached method is a function for every caller, and still invalidates once another decorator has wrapped it."""

import functools
import inspect
import sys
import types
import uuid
import warnings
from itertools import product

import pytest

import dynacache

HEAD = """
import functools, inspect, types

def passing_on(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))

def refusing(function):
    return functools.wraps(function)(lambda *args: "refused")

class Shop:
    tenant = "north"

    @cached(key="sales:{self.tenant}:{day}")
    def sales(self, day: int = 1) -> int:
        return day

    @classmethod
    @cached(ignore="cls")
    def default_id(cls, day: int = 1) -> int:
        return day
"""
USES = {
    "guarding class decorator": """
        for name, function in inspect.getmembers(Shop, inspect.isfunction):
            setattr(Shop, name, refusing(function))
        result = Shop().sales(1)
    """,
    "guarding metaclass": """
        class Guarded(type):
            def __new__(meta, name, bases, body):
                found = {key: refusing(each) for key, each in body.items() if isinstance(each, types.FunctionType)}
                return super().__new__(meta, name, bases, body | found)
        class Payroll(metaclass=Guarded):
            @cached(ignore="self")
            def salary(self):
                return 5000
        result = Payroll().salary()
    """,
    "classification": """
        result = [(each.name, each.kind) for each in inspect.classify_class_attrs(Shop) if each.name[0] != "_"]
    """,
    "beartype on the class": """
        import beartype
        beartype.beartype(Shop)
        result = []
        for method in (Shop().sales, Shop.default_id):
            try:
                result.append(method("text"))
            except beartype.roar.BeartypeException:
                result.append("refused")
    """,
    "Django migration": """
        from django.db.migrations.serializer import serializer_factory
        result = serializer_factory(Shop.default_id).serialize()
    """,
    "Prometheus timer": """
        import prometheus_client
        class Timed:
            @prometheus_client.Summary("t", "t", registry=None).time()
            @cached(ignore="self")
            def sales(self, day):
                return day
        result = Timed().sales(2)
    """,
    "Pydantic models": """
        import pydantic, pydantic.v1
        result = []
        for base in (pydantic.BaseModel, pydantic.v1.BaseModel):
            class Model(base):
                size: int = 1
                @cached(key="model:{day}")
                def sales(self, day):
                    return day
            result.append((dict(Model()), Model().sales(2)))
    """,
    "bound task, as Celery makes one": """
        @cached(ignore="self")
        def task(self, day):
            return day
        result = inspect.isfunction(task), type("Task", (), {"run": task})().run(2)
    """,
    "tracing agent": """
        import wrapt
        seen = []
        def trace(wrapped, instance, args, kwargs):
            seen.append((type(instance).__name__, args))
            return wrapped(*args, **kwargs)
        for name in ("sales", "default_id"):
            wrapt.wrap_function_wrapper(Shop, name, trace)
        result = Shop().sales(2), Shop.default_id(2), seen
    """,
}


def passing_on(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


@pytest.fixture(scope="module")
def client():
    with dynacache.Client("memory://methods?timeout=60s") as made:
        yield made


@pytest.fixture
def cache(client):
    return client.namespace(uuid.uuid4().hex)


@pytest.fixture
def cached(cache):
    return functools.partial(cache.cached, ttl=600, timeout=60, strict=True)


@pytest.fixture
def define(monkeypatch):
    def module_of(source, cached):
        module = types.ModuleType("shops")
        module.cached = cached
        monkeypatch.setitem(sys.modules, "shops", module)
        exec(HEAD + inspect.cleandoc(source), vars(module))
        return module

    return module_of


@pytest.mark.slow
@pytest.mark.parametrize("use", USES)
def test_a_library_treats_it_like_a_method_with_an_ordinary_decorator(use, define, cached):
    with warnings.catch_warnings(action="ignore"):
        expected = define(USES[use], lambda **_: passing_on).result
        assert define(USES[use], cached).result == expected


def by_class_decorator(kind):
    for name, function in inspect.getmembers(kind, inspect.isfunction):
        setattr(kind, name, passing_on(function))


def by_proxy(kind):
    """As tracing agents wrap a method: its attributes come from the unbound one."""
    method = kind.sales

    class Proxy(functools.partial):
        def __getattr__(self, name):
            return getattr(method, name)

    kind.sales = property(lambda self: Proxy(method, self))


def shop_class(cached, wrap, rows, **options):
    class Shop:
        def __init__(self, tenant):
            self.tenant = tenant

        def __cache_key__(self):
            return self.tenant

        @cached(**options)
        def sales(self, day):
            return rows[day]

    wrap(Shop)
    return Shop


KEYED_BY_OBJECT = [{}, {"key": "sales:{self.tenant}:{day}"}, {"key": lambda self, day: f"sales:{self.tenant}:{day}"}]
NOT_KEYED_BY_OBJECT = [{"ignore": "self"}, {"key": "sales:{day}"}, {"ignore": "self", "key": lambda self, day: day}]


@pytest.mark.parametrize("wrap", [by_class_decorator, by_proxy])
@pytest.mark.parametrize("options", KEYED_BY_OBJECT)
def test_an_invalidation_that_lacks_its_object_drops_all_results_and_warns_once(cache, cached, wrap, options, caplog):
    rows = {"monday": 1}
    shop = shop_class(cached, wrap, rows, **options)("north")
    cache.set("sales:north:cart", "not a result")
    for amount in (2, 3):
        shop.sales("monday")
        rows["monday"] = amount
        shop.sales.invalidate("monday") if amount == 2 else shop.sales.invalidate(day="monday")
        assert shop.sales("monday") == amount
    assert cache.get("sales:north:cart") == "not a result"
    assert caplog.text.count("self.sales.invalidate(self, day=...)") == 1


@pytest.mark.parametrize("near", [None, dynacache.NearCache()])
@pytest.mark.parametrize("is_batch", [False, True])
def test_a_result_that_an_earlier_release_stored_does_not_outlive_an_invalidation(near, is_batch):
    rows = dict.fromkeys(range(10), "new")
    with dynacache.Client("memory://?timeout=60s", near_cache=near) as cache:
        cached = functools.partial(cache.cached, ttl=600)
        shop = shop_class(cached, by_class_decorator, rows, key="sales:{self.tenant}:{day}")("north")
        for day in rows:
            for _ in range(2):  # the second call fills the near cache
                cache.get_or_load(f"sales:north:{day}", lambda: "old", ttl=600)
            shop.sales.invalidate(day)
        items = [(shop, day) for day in rows]
        for _ in range(2):
            if is_batch:
                found = shop.sales.many(items, lambda missing: dict.fromkeys(missing, "new")).values()
            else:
                found = map(shop.sales, rows)
            assert set(found) == {"new"}
        assert shop.sales.statistics().hits == len(rows)
        cache.invalidate("sales:north:0")  # as an earlier release does
        rows[0] = "newer"
        assert shop.sales(0) == "newer"


@pytest.fixture
def sharing(cached):
    """A method and a function with one key, and their rows. The function has stored the row, as 0.10.0 would."""
    rows = {"monday": "old"}

    class Shop:
        tenant = "north"

        @cached(key="sales:{self.tenant}:{day}", ttl=lambda row: 600 if row else 0)
        def sales(self, day):
            return rows.get(day)

    @cached(key="sales:north:{day}", tags=["sales"])
    def north_sales(day):
        return rows.get(day)

    by_class_decorator(Shop)
    assert north_sales("monday") == "old"
    return Shop().sales, north_sales, rows


def test_a_refresh_that_stores_nothing_removes_an_entry_without_the_tag(sharing):
    method, function, rows = sharing
    rows.clear()
    assert method.refresh(method.__self__, "monday") is None
    assert function("monday") is None


def test_a_reloaded_entry_keeps_the_tags_of_the_application(sharing, cached):
    method, function, rows = sharing
    assert method("monday") == "old"
    rows["monday"] = "new"
    cached.func.__self__.invalidate_tag("sales")
    assert function("monday") == "new"


@pytest.mark.parametrize("near", [None, dynacache.NearCache()])
def test_a_method_that_nothing_wraps_returns_what_set_has_stored(near, define):
    source = """
        class Mall(Shop):
            @classmethod
            @cached(key="sales:{cls.tenant}:{day}")
            def total(cls, day):
                return "from a lagging replica"
    """
    with dynacache.Client("memory://?timeout=60s", near_cache=near) as cache:
        shops = define(source, functools.partial(cache.cached, ttl=600))
        shop = shops.Mall()
        cache.set("sales:north:monday", "written")
        assert [method("monday") for method in 2 * [shop.sales, shop.total]] == 4 * ["written"]
        assert shop.sales.many(["monday"], lambda missing: {}) == {"monday": "written"}
        with pytest.raises(TypeError, match="pass the object"):  # its tag would not reach that entry
            shops.Shop.sales.invalidate("monday")


def test_a_wrapper_in_another_class_invalidates_without_the_object(cached):
    rows = {"monday": "old"}
    kind = shop_class(cached, lambda _: None, rows, key="sales:{self.tenant}:{day}")
    manager = type("Manager", (), {"tenant": "north", "sales": passing_on(kind.sales)})()
    assert manager.sales("monday") == "old"
    rows["monday"] = "new"
    manager.sales.invalidate("monday")
    assert manager.sales("monday") == "new"


def by_decorator_of_subclass(kind):
    kind.outlet = type("Outlet", (kind,), {})
    by_class_decorator(kind.outlet)


def by_wrapt(kind):
    import wrapt

    wrapt.wrap_function_wrapper(kind, "sales", lambda call, _, args, kwargs: call(*args))


@pytest.mark.parametrize(
    "wrap", [by_class_decorator, by_decorator_of_subclass, by_proxy, pytest.param(by_wrapt, marks=pytest.mark.slow)]
)
def test_a_wrapped_method_invalidates_what_set_has_stored(cache, cached, wrap):
    kind = shop_class(cached, wrap, {"monday": "new"}, key="sales:{self.tenant}:{day}")
    shop = getattr(kind, "outlet", kind)("north")
    cache.set("sales:north:monday", "old")
    shop.sales.invalidate("monday")
    assert shop.sales("monday") == "new"


@pytest.mark.parametrize("tag_count", [0, 40])
def test_methods_that_share_a_key_share_its_result_and_each_invalidates_it(cache, cached, tag_count):
    loads = []
    tags = [f"region:{number}" for number in range(tag_count)]

    class Shop:
        tenant = "north"

        @passing_on
        @cached(key="sales:{self.tenant}:{day}", tags=tags)
        def sales(self, day):
            loads.append(day)

        @passing_on
        @cached(key=lambda self, day: f"sales:{self.tenant}:{day}", tags=[*tags, "turnover"])
        def turnover(self, day):
            loads.append(day)

    methods = [Shop().sales, Shop().turnover]
    for invalidated in methods:
        loads.clear()
        for method in 3 * methods:
            method("monday")
        assert len(loads) == 2
        invalidated.invalidate("monday")
    for method in reversed(methods):
        method("monday")
    cache.invalidate_tag("turnover")
    assert not cache.exists("sales:north:monday")


@pytest.mark.parametrize(
    ("options", "passes_object"),
    [*product(KEYED_BY_OBJECT, [True]), *product(NOT_KEYED_BY_OBJECT, [True, False])],
)
def test_an_invalidation_is_exact_if_it_has_the_object_or_needs_none(cached, options, passes_object, caplog):
    rows = {"monday": 1, "friday": 1}
    kind = shop_class(cached, by_class_decorator, rows, **options)
    shop = type("Outlet", (kind,), {})("north")
    assert [shop.sales(day) for day in rows] == [1, 1]
    rows.update(monday=2, friday=2)
    shop.sales.invalidate(*[shop] * passes_object, "monday")
    assert [shop.sales(day) for day in rows] == [2, 1]
    assert "drops all" not in caplog.text


@pytest.mark.parametrize("key", ["pair:{self.name}:{other.name}", "to:{other.name}"])
def test_a_first_argument_of_the_same_class_is_not_taken_for_the_object(cached, key):
    distances = [1]

    class Town:
        name = "here"

        @passing_on
        @cached(key=key)
        def distance(self, other, unit="km"):
            return distances[0]

    here = Town()
    there = Town()
    there.name = "there"
    for arguments in ((there,), (there, "km"), (here, there)):
        here.distance(there)
        distances[0] += 1
        here.distance.invalidate(*arguments)
        assert here.distance(there) == distances[0]


def test_an_annotation_shows_that_the_first_argument_is_the_object(cached, caplog):
    class Shop:
        tenant = "north"

        @passing_on
        @cached(key="{self.tenant}:{days}:{unit}")
        def sales(self, days: list[int] | int, unit: str = "kg"):
            return 1

        @passing_on
        @cached(key="{self.tenant}:{day}:{unit}")
        def costs(self, day: int, unit: str = "kg"):
            return 1

    Shop().sales.invalidate(Shop(), 1)
    Shop().costs.invalidate(Shop(), 1)
    assert "drops all" not in caplog.text


def test_a_process_that_has_never_called_the_method_invalidates_for_its_subclasses(define, cached):
    source = """
        class Store:
            @passing_on
            @cached(ignore="self")
            def stock(self, item):
                return rows[item]
        class Outlet(Store):
            pass
        rows = {"tea": 1, "rice": 1}
    """
    reader = define(source, cached)
    assert [reader.Outlet().stock(item) for item in reader.rows] == [1, 1]
    reader.rows.update(tea=2, rice=2)
    define(source, cached).Store().stock.invalidate("tea")
    assert [reader.Outlet().stock(item) for item in reader.rows] == [2, 1]


def test_the_other_operations_ask_for_the_object_instead_of_guessing(cached):
    class Shop:
        @passing_on
        @cached(key="{self}:{day}")
        def sales(self, day=1):
            raise AssertionError("called with a day as its object")

    for operation in (Shop().sales.refresh, Shop().sales.key):
        with pytest.raises(TypeError, match="pass the object"):
            operation(2)
    with pytest.raises(TypeError, match="begin each item with the object"):
        Shop().sales.many([2, 3], dict.fromkeys)

"""A site whose tests override ``CACHES``. `test_django_sites` runs these cases in a process of their own."""

import asyncio
import inspect
import uuid

import django
import pytest
from django.conf import settings
from django.core.cache import caches
from django.db import transaction
from django.test import override_settings

from dynacache import NearCache

BACKEND = "dynacache.contrib.django.DynacacheCache"
OTHER_KINDS = [
    {"pages": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}},
    {"pages": {"BACKEND": "django.core.cache.backends.dummy.DummyCache"}},
    {},
]
rows = {}


def alias(**params):
    return {"BACKEND": BACKEND, "LOCATION": f"memory:///{uuid.uuid4().hex}?timeout=60s"} | params


def result(value):
    return asyncio.run(value) if inspect.isawaitable(value) else value


def load(number):
    return rows[number]


async def load_later(number):
    return rows[number]


@pytest.fixture(scope="module", autouse=True)
def site():
    real = alias()
    settings.configure(
        CACHES={"default": real, "pages": real},
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        INSTALLED_APPS=["dynacache.contrib.django.Transactions"],
    )
    django.setup()


@pytest.fixture(params=[load, load_later])
def row(request):
    """The real cache has a result, and must have only that one afterwards."""
    real = caches["pages"]
    real.clear()
    cached = real.cached(ttl="1h", tags=["rows"], timeout=60)(request.param)
    rows[1] = "real"
    assert result(cached(1)) == "real"
    rows.update({1: "first", 2: "first"})
    yield cached
    assert result(cached(1)) == "real"
    assert len(real.keys("*")) == 1


@pytest.mark.parametrize("params", [{}, {"OPTIONS": {"serializer": "json", "near_cache": NearCache()}}])
@pytest.mark.parametrize(
    "renew",
    [
        lambda row: row.invalidate(1),
        lambda row: row.invalidate_all(),
        lambda row: row.refresh(1),
        lambda row: caches["pages"].invalidate_tag("rows"),
        lambda row: caches["pages"].clear(),
    ],
)
def test_a_function_follows_its_alias(row, renew, params):
    with override_settings(CACHES={"default": alias(), "pages": alias(**params)}):
        assert result(row.many([1, 2], lambda missing: rows)) == rows
        rows[1] = "second"
        assert result(row(1)) == caches["pages"].client.get(row.key(1)) == "first"
        result(renew(row))
        assert result(row(1)) == "second"


@pytest.mark.parametrize("aliases", OTHER_KINDS)
def test_it_runs_uncached_under_another_backend(row, aliases, caplog):
    with override_settings(CACHES={"default": alias()} | aliases), transaction.atomic():
        assert result(row(1)) == result(row(2)) == "first"
        rows[1] = "second"
        assert result(row(1)) == result(row.refresh(1)) == "second"
        assert result(row.many([1, 2], lambda missing: rows)) == rows
        assert [result(row.invalidate(1)), result(row.invalidate_all())] == [None, None]
        with pytest.raises(TypeError):
            row.invalidate(1, 2)
    assert not caplog.text


def test_it_follows_the_key_function_of_its_alias(row, caplog):
    async def view():
        value = row(1)
        return await value if inspect.isawaitable(value) else value

    with override_settings(CACHES={"pages": alias(KEY_FUNCTION=lambda key, prefix, version: key)}):
        assert asyncio.run(view()) == "first"
        assert caches["pages"].keys("*") == []
    assert "sync_to_async" in caplog.text

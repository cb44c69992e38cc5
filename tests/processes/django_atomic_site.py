"""A site with cached functions and without the app ``Transactions``. `test_django_sites` runs these cases."""

import contextlib
import secrets
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
from django.conf import settings
from django.core.cache import cache
from django.db import connection, transaction

from dynacache import testing

URL = "memory://django-atomic"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": tmp_path_factory.mktemp("site") / "db"}},
        CACHES={"default": {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": f"{URL}?timeout=60s"}},
    )
    django.setup()
    query("CREATE TABLE users AS SELECT 'old' AS name")


@pytest.fixture(autouse=True)
def fresh(site):
    rename("old")
    cache.clear()
    testing.advance(600, URL)


def query(text, *values):
    return connection.cursor().execute(text, values).fetchone()


def load_name():
    return query("SELECT name FROM users")[0]


def rename(name):
    query("UPDATE users SET name = %s", name)


def in_other_request(function, *arguments):
    with ThreadPoolExecutor(1) as other:
        return other.submit(function, *arguments).result()


@contextlib.contextmanager
def rolled_back():
    with transaction.atomic():
        yield
        transaction.set_rollback(True)


def test_the_first_function_may_be_defined_inside_a_transaction():
    with rolled_back():
        rename("rejected")
        name = cache.client.cached(ttl="1h", timeout=60)(load_name)
        assert name() == "rejected"
    assert name() == "old"


def test_an_invalidation_is_repeated_after_the_commit():
    name = cache.cached(ttl="1h", timeout=60)(load_name)
    with transaction.atomic():
        rename("new")
        name.invalidate()
        assert in_other_request(name) == "old"
    assert name() == "new"


def test_a_row_that_was_rolled_back_is_not_cached():
    name = cache.cached(ttl="1h", timeout=60)(load_name)
    with rolled_back():
        rename("rejected")
        assert name() == "rejected"
    assert name() == "old"


def test_djangos_own_methods_ignore_the_transaction():
    name = cache.cached(ttl="1h", timeout=60)(load_name)
    cache.add("lock", "ours")
    with transaction.atomic():
        rename("new")
        name.invalidate()
        cache.delete_many(["code", "lock"])
        assert in_other_request(cache.add, "lock", "theirs")
        assert cache.get("code") is None
        cache.set("code", f"for {load_name()}")
        token = cache.get_or_set("token", secrets.token_hex)
        rename("newer")
    assert cache.get_many(["code", "lock", "token"]) == {"code": "for new", "lock": "theirs", "token": token}

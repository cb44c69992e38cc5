"""A site with django-tenants, on PostgreSQL. `test_django_sites` runs these cases in a process of their own."""

import django
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.core.cache import cache
from django.db import connection, transaction

from dynacache import testing
from tests.processes.nodes import HOST
from tests.processes.postgres import running_postgres

URL = "memory://tenants"
TENANTS = ["north", "south"]


@pytest.fixture(scope="module")
def server(postgres_programs):
    with running_postgres(postgres_programs) as running:
        database = {"ENGINE": "django_tenants.postgresql_backend", "NAME": "postgres", "USER": "test"}
        backend = {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": f"{URL}?timeout=60s"}
        settings.configure(
            DATABASES={"default": database | {"HOST": HOST, "PORT": running.port}},
            DATABASE_ROUTERS=["django_tenants.routers.TenantSyncRouter"],
            CACHES={"default": backend | {"KEY_FUNCTION": "django_tenants.cache.make_key"}},
            INSTALLED_APPS=["django_tenants", "django.contrib.contenttypes", "dynacache.contrib.django.Transactions"],
            TENANT_APPS=["django.contrib.contenttypes"],
            TENANT_MODEL="customers.Customer",
        )
        django.setup()
        for tenant in TENANTS:
            running.execute(f"CREATE SCHEMA {tenant}; CREATE TABLE {tenant}.users AS SELECT 1 AS id, '' AS name")
        yield running
        connection.close()


@pytest.fixture(autouse=True)
def fresh(server):
    for_each_tenant(lambda: rename(connection.schema_name))
    cache.clear()
    testing.advance(600, URL)


def for_each_tenant(function, *arguments, tenants=TENANTS):
    from django_tenants.utils import schema_context

    return [schema_context(tenant)(function)(*arguments) for tenant in tenants]


def load_name(user_id):
    with connection.cursor() as cursor:
        cursor.execute("SELECT name FROM users WHERE id = %s", [user_id])
        return cursor.fetchone()[0]


def rename(name):
    with connection.cursor() as cursor:
        cursor.execute("UPDATE users SET name = %s", [name])


@pytest.mark.parametrize("is_atomic", [False, True])
@pytest.mark.parametrize(
    "renew",
    [
        lambda name: name.invalidate(1),
        lambda name: name.invalidate_all(),
        lambda name: name.refresh(1),
        lambda name: cache.invalidate_tag("user:1"),
        lambda name: async_to_sync(cache.ainvalidate_tag)("user:1"),
    ],
)
def test_results_and_invalidations_belong_to_one_tenant(renew, is_atomic, caplog):
    name = cache.cached(ttl="1h", tags=["user:{user_id}"], timeout=60)(load_name)
    assert for_each_tenant(name, 1) == TENANTS
    for_each_tenant(rename, "new")
    assert for_each_tenant(name.many, [1], lambda missing: {}) == [{1: "north"}, {1: "south"}]
    for_each_tenant(transaction.atomic(renew) if is_atomic else renew, name, tenants=["north"])
    assert for_each_tenant(name, 1) == ["new", "south"]
    assert "KEY_FUNCTION" not in caplog.text


def test_a_refresh_runs_where_the_tenant_is_set():
    name = cache.cached(ttl="1h", stale_while_revalidate="1h", background=True, timeout=60)(load_name)
    for_each_tenant(name, 1)
    for_each_tenant(rename, "new", tenants=["north"])
    testing.advance(4000, URL)
    assert for_each_tenant(name, 1) == ["new", "south"]


def test_async_methods_use_the_tenants_keys():
    for_each_tenant(lambda: cache.set("key", connection.schema_name))
    for_each_tenant(async_to_sync(cache.adelete), "key", tenants=["north"])
    assert for_each_tenant(async_to_sync(cache.aget), "key") == [None, "south"]


def test_an_async_function_does_not_cross_tenants(caplog):
    @cache.cached(ttl="1h", timeout=60)
    async def name(user_id):
        return await sync_to_async(load_name)(user_id)

    assert for_each_tenant(async_to_sync(name), 1) == TENANTS
    assert caplog.text.count("sync_to_async") == 1

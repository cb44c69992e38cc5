"""Django with the set-up line, on PostgreSQL. `test_transaction_hooks` runs these cases in a process of their own."""

import contextlib
import contextvars
import random
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
from django import db, test, urls
from django.conf import settings
from django.core.cache import cache
from django.db import connection, connections, transaction
from django.http import HttpResponse
from psycopg import sql

from dynacache import testing
from dynacache.client.patterns.transactions import tracking
from tests.processes.nodes import HOST
from tests.processes.postgres import running_postgres

URL = "memory://django-hooks"
INSERT = "INSERT INTO visits VALUES (1)"
urlpatterns = []


@pytest.fixture(scope="module")
def server(postgres_programs):
    with running_postgres(postgres_programs) as running:
        running.execute("CREATE TABLE visits (id int)")
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "test"}
        database |= {"HOST": HOST, "PORT": running.port}
        backend = {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": URL, "OPTIONS": {"timeout": 60}}
        settings.configure(
            DATABASES={"default": database | {"ATOMIC_REQUESTS": True}, "manual": database | {"AUTOCOMMIT": False}},
            CACHES={"default": backend},
            INSTALLED_APPS=["dynacache.contrib.django.Transactions"],
            ROOT_URLCONF=__name__,
            ALLOWED_HOSTS=["*"],
            USE_TZ=True,
        )
        django.setup()
        yield running


@pytest.fixture(autouse=True)
def fresh_connections(server, caplog):
    cache.clear()
    testing.advance(600, URL)
    yield
    for each in connections.all(initialized_only=True):
        each.close()
        del connections[each.alias]
    assert not tracking.UNSETTLED
    assert not [each for each in caplog.get_records("call") if each.levelname == "ERROR"]


def execute(statement=INSERT, using="default"):
    with connections[using].cursor() as cursor:
        cursor.execute(statement)


def stored(*keys):
    return contextvars.Context().run(cache.get_many, keys)


@contextlib.contextmanager
def rolled_back():
    with transaction.atomic():
        yield
        transaction.set_rollback(True)


def test_views_that_write_first_miss_each_key_once():
    page = cache.client.cached(ttl="1h", key="page:{number}", timeout=60)(lambda number: number)
    urlpatterns.append(urls.path("<int:number>", lambda request, number: execute() or HttpResponse(page(number))))
    numbers = random.Random(1).choices(range(10), k=100)
    browser = test.Client()
    assert [int(browser.get(f"/{number}").content) for number in numbers] == numbers
    assert page.statistics().hits == 90


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize("way", ["set_autocommit", "SQL", "setting"])
def test_every_way_to_begin_is_followed_as_a_first_use(way, commits):
    using = "manual" if way == "setting" else "default"
    if way == "set_autocommit":
        transaction.set_autocommit(False)
    else:
        execute("BEGIN" if way == "SQL" else "SELECT 1", using)
    cache.delete("refilled")
    execute(using=using)
    cache.get_or_set("held", lambda: "new")
    contextvars.Context().run(cache.set, "refilled", "old")
    assert not stored("held")
    verb = "commit" if commits else "rollback"
    execute(verb) if way == "SQL" else getattr(transaction, verb)(using)
    assert stored("held", "refilled") == ({"held": "new"} if commits else {"refilled": "old"})


@pytest.mark.parametrize("is_debugging", [False, True])
@pytest.mark.parametrize("how", ["copy", "callproc", "stream", "chained", "composed write", "composed read"])
def test_which_methods_of_a_cursor_write(how, is_debugging):
    connection.force_debug_cursor = is_debugging
    with rolled_back(), connection.cursor() as cursor:
        if how == "copy":
            with cursor.copy("COPY visits FROM STDIN") as copy:
                copy.write_row([1])
        elif how == "stream":
            list(cursor.stream(f"{INSERT} RETURNING id"))
        elif how == "chained":
            cursor.execute("SELECT 1").execute(INSERT)
        elif how == "callproc":
            cursor.callproc("now")
        else:
            template = "SELECT * FROM {}" if "read" in how else "DELETE FROM {}"
            cursor.execute(sql.SQL(template).format(sql.Identifier("visits")))
        cache.get_or_set("key", lambda: "row")
    assert bool(stored("key")) == (how == "composed read")


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize(("default", "is_deleted_first"), [(0, False), (int, False), (0, True)])
def test_a_default_can_be_incremented(default, is_deleted_first, commits):
    with transaction.atomic() if commits else rolled_back():
        execute()
        if is_deleted_first:
            cache.delete("count")
        for count in range(2):
            assert [cache.get_or_set("count", default), cache.incr("count")] == [count, count + 1]
        assert stored("count") == {"count": 2}
        execute()
    assert stored("count") == ({"count": 2} if commits else {})


def test_a_plain_value_loses_to_a_delete_since_the_first_statement():
    with transaction.atomic():
        execute()
        contextvars.Context().run(cache.delete, "count")
        assert [cache.get_or_set("count", 5), cache.incr("count"), cache.incr("count")] == [5, 6, 7]
    assert not stored("count")


@pytest.mark.parametrize("by_increment", [False, True])
def test_a_counter_that_was_reset_keeps_the_increments_of_others(by_increment):
    with transaction.atomic():
        execute()
        cache.delete("count")
        cache.incr("count", ignore_key_check=True) if by_increment else cache.set("count", 1)
        contextvars.Context().run(cache.incr, "count")
    assert stored("count") == {"count": 2}


def test_the_backend_sees_what_is_held():
    with transaction.atomic():
        execute()
        cache.get_or_set("key", lambda: "held", 600)
        assert [cache.has_key("key"), cache.get_many(["key"]), cache.add("key", 1)] == [True, {"key": "held"}, False]
        assert [cache.touch("key", None), cache.ttl("key"), stored("key")] == [True, None, {}]
    assert [cache.get("key"), cache.ttl("key")] == ["held", None]


def test_a_plain_value_is_no_claim():
    with transaction.atomic():
        execute()
        cache.get_or_set("key", "own")
        cache.delete("key")
        contextvars.Context().run(cache.set, "key", "old")
    assert not stored("key")


def test_a_rollback_to_a_savepoint_deletes_the_plain_values_since_then():
    with transaction.atomic():
        execute()
        cache.get_or_set("before", 1)
        with rolled_back(), transaction.atomic():
            cache.get_or_set("inside", 2)
        assert stored("before", "inside") == {"before": 1}
    assert stored("before", "inside") == {"before": 1}


def test_a_held_code_can_be_read_and_is_stored_before_the_hooks_run():
    seen = []
    with transaction.atomic():
        execute()
        code = cache.get_or_set("code", secrets.token_hex)
        assert [cache.get_or_set("code", secrets.token_hex), cache.get("code"), stored("code")] == [code, code, {}]
        transaction.on_commit(lambda: seen.append(stored("code")))
    assert seen == [{"code": code}]


@pytest.mark.parametrize("remove", [lambda: cache.delete_pattern("code:*"), lambda: cache.clear()])
def test_a_later_set_stays(remove):
    with transaction.atomic():
        remove()
        cache.set("code:new", "new")
        contextvars.Context().run(cache.set, "code:old", "old")
    assert stored("code:new", "code:old") == {"code:new": "new"}


def test_a_transaction_with_a_row_lock_does_not_wait_for_another_loader():
    is_loading = threading.Event()
    may_finish = threading.Event()
    with ThreadPoolExecutor(1) as other, transaction.atomic():
        execute("SELECT * FROM visits FOR UPDATE")
        other.submit(cache.get_or_set, "key", lambda: is_loading.set() or may_finish.wait(30))
        is_loading.wait()
        assert cache.get_or_set("key", lambda: "own") == "own"
        may_finish.set()


def test_an_error_of_ours_does_not_reach_django(server, monkeypatch, caplog):
    for name in ("note_statement", "note_success", "note_failure", "end"):
        monkeypatch.setattr(tracking.Transaction, name, lambda *_, **__: 1 / 0)
    with transaction.atomic():
        execute("INSERT INTO visits VALUES (7)")
        with pytest.raises(db.ProgrammingError), transaction.atomic():
            execute("SELECT nothing")
    assert server.execute("SELECT id FROM visits WHERE id = 7") == [(7,)]
    assert "could not follow" in caplog.text
    caplog.clear()


@pytest.mark.parametrize("step", ["commit", "rollback", "close", "statement", "savepoint"])
def test_each_hook_with_the_database_down(server, step):
    fails = pytest.raises(db.Error) if step not in ("rollback", "close") else contextlib.nullcontext()
    try:
        with contextlib.suppress(db.OperationalError), fails, transaction.atomic():
            execute()
            cache.get_or_set("plain", "lost")
            cache.get_or_set("held", lambda: "lost")
            server.stop()
            transaction.set_rollback(step == "rollback")
            if action := {"close": connection.close, "statement": execute, "savepoint": transaction.savepoint}.get(
                step
            ):
                action()
        connection.close()
        with pytest.raises(db.OperationalError):
            transaction.set_autocommit(False)
        assert [stored("plain", "held"), connection.connection, tracking.current()] == [{}, None, []]
    finally:
        server.start()
    with transaction.atomic():
        execute("DELETE FROM visits; INSERT INTO visits VALUES (9)")
        cache.get_or_set("held", lambda: "saved")
    assert [stored("held"), server.execute("TABLE visits")] == [{"held": "saved"}, [(9,)]]

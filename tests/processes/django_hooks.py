"""Django with transaction tracking, on PostgreSQL. `test_transaction_hooks` runs these cases in their own process."""

import contextlib
import contextvars
import os
import random
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
from django import db, test, urls
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache
from django.db import connection, connections, transaction
from django.http import HttpResponse
from psycopg import sql

from dynacache import testing
from dynacache.caching.transactions import tracking
from tests.processes.django_interleavings import Interleaving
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
    is_counter = not (callable(default) or is_deleted_first)
    assert stored("count") == ({"count": 2} if commits or is_counter else {})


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


@pytest.mark.parametrize("name", ["__init__", "enter", "note_statement"])
def test_nothing_is_stored_from_a_transaction_whose_tracking_has_failed(monkeypatch, caplog, name):
    monkeypatch.setattr(
        f"dynacache.caching.transactions.integrations.django_transactions._Transaction.{name}", lambda *_, **__: 1 / 0
    )
    with rolled_back():
        execute()
        monkeypatch.undo()
        assert cache.get_or_set("undone", lambda: "row") == "row"
    with transaction.atomic():
        cache.get_or_set("next", lambda: "row")
    assert stored("undone", "next") == {"next": "row"}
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


def test_interleaved_requests_leave_right_rows_counters_and_locks(server):
    """``DYNACACHE_TEST_INTERLEAVINGS`` sets the number of seeds."""
    server.execute("CREATE TABLE settings AS SELECT unnest(ARRAY['number', 'text']) AS name, 1 AS value")
    runs = [Interleaving(seed + 1) for seed in range(int(os.environ.get("DYNACACHE_TEST_INTERLEAVINGS", "200")))]
    with ThreadPoolExecutor(1) as first, ThreadPoolExecutor(1) as second:
        wrong = {run: keys for run in runs if (keys := run.wrong_keys([first, second]))}
        for thread in (first, second):
            thread.submit(connections.close_all)
    shortest = min((run.log for run in wrong), key=len, default=[])
    assert not wrong, "\n".join([str({run.seed: keys for run, keys in wrong.items()}), *shortest])
    assert sum(not run.doubts for run in runs) > len(runs) / 2


@pytest.mark.parametrize("ending", ["commit", "write", "rollback"])
@pytest.mark.parametrize("is_missed", [False, True])
@pytest.mark.parametrize("is_queried", [False, True])
@pytest.mark.parametrize("method", ["set", "add", "get_or_set"])
def test_what_becomes_of_a_value_after_a_delete(method, is_missed, is_queried, ending):
    with rolled_back() if ending == "rollback" else transaction.atomic():
        execute()
        cache.delete("key")
        if is_missed:
            cache.get("key")
        if is_queried:
            execute("SELECT 1")
        getattr(cache, method)("key", 5)
        if ending == "write":
            execute()
    is_refill = is_missed and is_queried and method != "get_or_set"
    stays = {"commit": True, "write": not is_refill, "rollback": method == "add" and not is_refill}
    assert bool(stored("key")) == stays[ending]


@pytest.mark.parametrize("method", ["set", "add"])
def test_another_callers_integer_is_erased(method):
    with transaction.atomic():
        cache.delete("limit")
        getattr(cache, method)("limit", 5)
        contextvars.Context().run(cache.set, "limit", 4)
    assert not stored("limit")


def test_a_login_and_a_throttle_outlive_an_earlier_clear():
    with transaction.atomic():
        cache.clear()
        session = SessionStore()
        session.cycle_key()
        session["user"] = 7
        session.save()
        cache.set("history", [*cache.get("history", []), "now"])
        cache.add("count", cache.get("count", 0))
        cache.incr("count")
        contextvars.Context().run(cache.incr, "count")
        execute()
    assert SessionStore(session.session_key)["user"] == 7
    assert stored("history", "count") == {"history": ["now"], "count": 2}


@pytest.mark.parametrize("is_cleared", [False, True])
@pytest.mark.parametrize("uses_database", [False, True])
def test_an_import_calls_a_service_once_or_warns(uses_database, is_cleared, caplog):
    cache.client.pool.monitor.logged_once.clear()
    rate = cache.cached(ttl="1h", key="rate", timeout=60, uses_database=uses_database)(lambda: 1.1)
    with rolled_back():
        if is_cleared:
            cache.clear()
        for _ in range(60):
            execute()
            rate()
    outcome = [rate.statistics().loads, caplog.text.count("uses_database=False"), stored("rate")]
    assert outcome == ([60, 1, {}] if uses_database else [1, 0, {"rate": 1.1}])


def test_a_cached_function_uses_the_backend_of_its_callers_thread():
    def with_prefix():
        cache.key_prefix = "other"
        return page.key()

    page = cache.cached(key="page")(lambda: None)
    with ThreadPoolExecutor(1) as other:
        assert [other.submit(with_prefix).result(), page.key()] == ["other:1:page", ":1:page"]

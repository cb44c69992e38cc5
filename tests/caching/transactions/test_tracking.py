"""The rules for loads inside transactions, with SQLAlchemy on SQLite. `tests/processes` races them on PostgreSQL."""

import asyncio
import contextlib
import contextvars
import gc
import sqlite3
import uuid

import pytest
from sqlalchemy.orm import Session

import dynacache
from dynacache import testing
from dynacache.caching.transactions import tracking
from dynacache.caching.transactions.integrations.sqlalchemy_transactions.registry import OfConnection, OfSession
from tests.caching.loading.outage import LOADS, WAITS, Outage, advance
from tests.caching.transactions.application import (
    OPTIONS,
    URL,
    User,
    demote,
    elsewhere,
    load_role,
    touch,
)
from tests.processes.nodes import until


@pytest.mark.parametrize("kind", ["session", "connection"])
@pytest.mark.parametrize("how", ["function", "key", "tag", "pattern", "flush"])
def test_an_invalidation_is_bypassed_and_then_repeated(engine, cache, role, read, kind, how):
    with Session(engine) if kind == "session" else engine.connect() as db:
        demote(db)
        {
            "function": lambda: role.invalidate(1),
            "key": lambda: cache.invalidate(role.key(1)),
            "tag": lambda: cache.invalidate_tag("user:1"),
            "pattern": lambda: cache.invalidate_pattern("*(1)"),
            "flush": cache.flush,
        }[how]()
        testing.advance(600, URL)
        assert [read(), cache.get(role.key(1)), role(1, db)] == ["admin", "admin", "guest"]
        db.commit()
        assert read() == "guest"


def test_an_invalidation_may_precede_the_first_statement_of_a_block(engine, role, read):
    with Session(engine) as db, db.begin():
        role.invalidate(1)
        demote(db)
        testing.advance(600, URL)
        assert [read(), read(), role.statistics().hits] == ["admin", "admin", 1]
    assert read() == "guest"


@pytest.mark.parametrize("kind", ["session", "connection"])
@pytest.mark.parametrize("is_created_here", [True, False])
def test_the_first_statement_may_run_in_another_thread_or_task(engine, role, read, kind, is_created_here):
    create = engine.connect if kind == "connection" else lambda: Session(engine)

    def request():
        with create() if is_created_here else elsewhere(create) as db:
            contextvars.copy_context().run(demote, db)
            role.invalidate(1)
            testing.advance(600, URL)
            assert [read(), role(1, db)] == ["admin", "guest"]
            contextvars.copy_context().run(db.commit)

    elsewhere(request)
    assert read() == "guest"


def test_an_invalidation_after_a_commit_is_not_given_to_other_writers(engine, role):
    def request(db):
        db.commit()
        role.invalidate(2)

    with Session(engine) as other, Session(engine) as own:
        demote(other)
        elsewhere(request, own)
        assert not tracking.UNSETTLED


def test_a_detached_object_is_not_stored(engine, role, read):
    with Session(engine) as db:
        user = db.get(User, 1)
    with engine.begin() as other:
        demote(other)
    role.invalidate(1)
    testing.advance(600, URL)
    with Session(engine) as db:
        db.add(user)
        assert role(1, db) == "admin"
    assert read() == "guest"


def test_the_near_cache_is_bypassed_too(engine):
    near = dynacache.NearCache(max_staleness=60)
    with dynacache.Client(f"{URL}/{uuid.uuid4().hex}?timeout=60s", near_cache=near) as cache, Session(engine) as db:
        role = cache.cached(ignore="db", **OPTIONS)(load_role)
        demote(db)
        role.invalidate(1)
        elsewhere(cache.set, role.key(1), "admin")
        until(lambda: cache.get(role.key(1)) and cache.near_cache_statistics().hits, 60, "the near cache has it")
        assert role(1, db) == "guest"


def test_nothing_is_repeated_without_a_commit_nor_is_a_plain_delete(engine, cache):
    with Session(engine) as db:
        for remove, end in [(cache.invalidate, db.rollback), (cache.delete, db.commit)]:
            demote(db)
            remove("key")
            cache.set("key", "later")
            end()
            assert cache.get("key") == "later"


def test_a_failed_repeat_does_not_fail_the_commit(engine, cache, role, caplog):
    with Session(engine) as db:
        demote(db)
        role.invalidate(1)
        cache.close()
        db.commit()
        assert load_role(1, db) == "guest"
    assert "invalidations failed after a commit" in caplog.text


def test_a_batch_bypasses_only_what_was_invalidated_and_stores_nothing(engine, cache, role, read):
    loaded = []

    def load_roles(numbers, db):
        loaded.extend(numbers)
        return {number: load_role(number, db) for number in numbers}

    with Session(engine) as db:
        demote(db)
        role.invalidate(1)
        elsewhere(cache.set_many, {role.key(number): "cached" for number in range(9)})
        roles = role.many(range(10), load_roles, db=db)
        assert [sorted(loaded), roles[0], roles[1], cache.exists(role.key(9))] == [[1, 9], "cached", "guest", False]


def test_a_change_that_is_not_flushed_is_not_stored(engine, role, read):
    with Session(engine, autoflush=False) as db:
        user = db.get(User, 1)
        user.role = "guest"
        assert role(1, db) == "guest"
    assert read() == "admin"


@pytest.mark.parametrize("end", [Session.commit, Session.flush])
def test_a_loader_that_writes_is_stored_only_if_it_commits(engine, cache, end):
    with Session(engine) as db:
        cache.get_or_load("key", lambda: (demote(db), end(db), "guest")[-1], **OPTIONS)
        assert cache.exists("key") == (end is Session.commit)


def test_a_refresh_after_a_write_invalidates(engine, role, read):
    assert read() == "admin"
    with Session(engine) as db:
        demote(db)
        assert [role.refresh(1, db), read()] == ["guest", "admin"]
        db.commit()
    assert read() == "guest"


def test_a_transaction_that_has_written_keeps_its_refresh_from_others(engine, cache):
    options = OPTIONS | {"stale_while_revalidate": "1d"}
    cache.get_or_load("key", lambda: "old", **options)
    testing.advance(4000, URL)
    with Session(engine) as db:
        demote(db)
        assert cache.get_or_load("key", lambda: "uncommitted", **options) == "uncommitted"
        assert elsewhere(lambda: cache.get_or_load("key", lambda: "new", **options)) == "new"


@pytest.mark.parametrize("commits", [False, True])
def test_an_object_that_a_session_has_kept_is_not_stored(engine, role, read, commits):
    with Session(engine, expire_on_commit=False) as db:
        user = elsewhere(db.get, User, 1)  # as in a dependency of FastAPI
        if commits:
            db.commit()
        with engine.begin() as other:
            demote(other)
        role.invalidate(1)
        assert role(1, db) == user.role == "admin"
    assert read() == "guest"


def test_a_change_to_an_object_from_another_thread_gets_the_invalidation(engine, role, read):
    with Session(engine) as db:
        user = elsewhere(db.get, User, 1)
        user.role = "guest"
        role.invalidate(1)
        testing.advance(600, URL)
        assert read() == "admin"
        elsewhere(db.commit)
    assert read() == "guest"


def test_an_undisturbed_transaction_stores_a_result_that_is_fresh_for_its_whole_ttl(engine, cache):
    options = {"ttl": 200, "stale_while_revalidate": "1d", "timeout": 60}
    cache.invalidate("key")
    testing.advance(3600, URL)
    with Session(engine) as db:
        db.get(User, 1)
        for transaction in tracking.current():
            transaction.began_s -= 300
        cache.get_or_load("key", lambda: "first", **options)
    assert cache.get_or_load("key", lambda: "second", **options) == "first"


def test_an_abandoned_session_does_not_slow_hits_down(engine, role):
    db = Session(engine)
    db.add(User(id=10, role="guest"))
    role.invalidate(10)
    assert tracking.UNSETTLED
    del db
    gc.collect()
    assert not tracking.UNSETTLED


@pytest.mark.parametrize("has_statement", [False, True])
def test_during_an_outage_a_transaction_shares_no_load(engine, has_statement):
    runtime = Outage()
    with Session(engine) as db:
        if has_statement:
            db.get(User, 1)
        own, other = runtime.call(), runtime.call()
        assert advance(own) == LOADS
        assert elsewhere(advance, other) == (LOADS if has_statement else WAITS)
        own.close()
        other.close()


def test_a_query_that_fails_in_the_serializer_is_not_hidden(cache):
    class Lazy:
        def __reduce__(self):
            raise sqlite3.OperationalError

    with pytest.raises(sqlite3.OperationalError):
        cache.get_or_load("key", Lazy, serializer="pickle", **OPTIONS)


@pytest.mark.parametrize("inherited", ["closed connection", "open connection", "closed session", "own commit"])
def test_what_a_request_knows_besides_its_session_does_not_stop_its_repeat(engine, role, read, inherited):
    def start_up():
        with Session(engine) if "session" in inherited else engine.connect() as first:
            touch(first)
            first.commit()
            if inherited == "open connection":
                load_role(1, first)
            else:
                first.close()
            asyncio.run(request())

    async def request():
        if inherited == "own commit":
            with engine.begin() as audit:
                touch(audit)
        with await asyncio.to_thread(Session, engine) as db:  # as a dependency of FastAPI does
            await asyncio.to_thread(demote, db)
            role.invalidate(1)
            testing.advance(600, URL)
            assert [read(), read(), role.statistics().hits] == ["admin", "admin", 1]
            await asyncio.to_thread(db.commit)

    elsewhere(start_up)
    assert read() == "guest"


def test_an_error_of_ours_does_not_reach_sqlalchemy(engine, read, monkeypatch, caplog):
    with monkeypatch.context() as patch:
        for name in ("enter", "note_statement", "end"):
            patch.setattr(tracking.Transaction, name, lambda *_, **__: 1 / 0)
        with Session(engine) as db:
            demote(db)
            db.commit()
    assert "could not follow" in caplog.text
    caplog.clear()
    assert read() == "guest"


@contextlib.contextmanager
def failing(name, caplog):
    with pytest.MonkeyPatch.context() as patch:
        for kind in (OfConnection, OfSession):
            patch.setattr(kind, name, lambda *_, **__: 1 / 0)
        yield
    assert "could not follow" in caplog.text
    caplog.clear()


@pytest.mark.parametrize("name", ["__init__", "enter", "note_statement"])
@pytest.mark.parametrize("connect", [Session, lambda engine: engine.connect()], ids=["session", "connection"])
def test_nothing_is_stored_from_a_transaction_whose_tracking_has_failed(engine, cache, role, caplog, name, connect):
    with connect(engine) as db:
        with failing(name, caplog):
            demote(db)
        assert role(1, db) == elsewhere(role, 1, db) == "guest"
        assert role.many([1], lambda _, db: {1: load_role(1, db)}, db=db) == {1: "guest"}
        db.rollback()
        assert role(1, db) == "admin"
        assert cache.exists(role.key(1))


def test_tracking_can_fail_in_a_transaction_that_a_loader_begins_and_ends(engine, cache, caplog):
    def loader():
        with failing("__init__", caplog), Session(engine) as db:
            demote(db)
            return load_role(1, db)

    assert cache.get_or_load("key", loader, **OPTIONS) == "guest"
    assert not cache.exists("key")


def test_a_held_result_is_dropped_if_a_later_write_could_not_be_tracked(engine, role, read, caplog):
    with engine.begin() as db:
        touch(db)
        assert role(1, db) == "admin"
        with failing("note_statement", caplog):
            demote(db)
        assert role(1, db) == "guest"
    assert read() == "guest"


@pytest.mark.parametrize("how", ["key", "tag"])
def test_the_database_lag_adds_to_the_age_of_a_transaction(engine, cache, how):
    def is_stored(client):
        client.get_or_load("key", lambda: "row", tags=["tag"], **OPTIONS)
        return cache.exists("key")

    cache.invalidate("key") if how == "key" else cache.invalidate_tag("tag")
    with dynacache.Client(f"{URL}/{cache.requests.namespace}?max_database_lag=200s") as lagging:
        assert [is_stored(lagging), is_stored(lagging.session())] == [False, False]
        testing.advance(250, URL)
        with engine.connect() as db:
            load_role(1, db)
            [transaction] = tracking.current()
            transaction.began_s -= 200
            assert not is_stored(lagging)
        assert is_stored(lagging)


@pytest.mark.parametrize("lag", [-1, "soon", True, 301, float("nan")])
def test_a_bad_database_lag_is_refused(lag):
    with pytest.raises(dynacache.InvalidRequest, match=r"max_database_lag: got .* expected 0 to 300 seconds"):
        dynacache.connect(URL, max_database_lag=lag)

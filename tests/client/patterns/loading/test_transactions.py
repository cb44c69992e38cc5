"""The rules for loads inside transactions, with SQLAlchemy on SQLite. `tests/processes` races them on PostgreSQL."""

import contextvars
import gc
import sqlite3
import uuid

import pytest
from sqlalchemy import create_engine, event, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

import dynacache
from dynacache import testing
from dynacache.client.patterns.loading import transactions
from dynacache.contrib import sqlalchemy as integration
from dynacache.contrib.commits import may_write
from tests.client.patterns.loading.outage import LOADS, WAITS, Outage, advance
from tests.processes.nodes import until

URL = "memory://transactions"
OPTIONS = {"ttl": 3600, "timeout": 60}


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(primary_key=True)
    role: Mapped[str]


def load_role(number, db):
    if isinstance(db, Session):
        return db.get(User, number).role
    return db.scalar(text("SELECT role FROM users WHERE id = :id"), {"id": number})


def elsewhere(function, *arguments):
    """Call a function as another request would."""
    return contextvars.Context().run(function, *arguments)


@pytest.fixture
def engine(tmp_path):
    made = create_engine(f"sqlite:///{tmp_path}/users.db")
    Base.metadata.create_all(made)
    with Session(made) as db:
        db.add_all(User(id=number, role="admin") for number in range(10))
        db.commit()
    integration.track_transactions()
    yield made
    for listener in integration._listeners():
        event.remove(*listener)
    transactions.FINDERS.clear()
    transactions.ADOPTERS.clear()
    transactions.leave_all()
    made.dispose()
    assert not transactions.INVALIDATING


@pytest.fixture
def cache():
    with dynacache.Client(f"{URL}/{uuid.uuid4().hex}?timeout=60s") as client:
        client.ping()
        testing.advance(600, URL)  # no transaction began before the node did
        yield client


@pytest.fixture
def role(cache):
    return cache.cached(ignore="db", tags=["user:{number}"], **OPTIONS)(load_role)


@pytest.fixture
def read(engine, role):
    def in_new_session(number=1):
        with Session(engine) as db:
            return role(number, db)

    return lambda *number: elsewhere(in_new_session, *number)


def demote(db):
    db.execute(text("UPDATE users SET role = 'guest' WHERE id = 1"))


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
        assert not transactions.INVALIDATING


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
        cache.set(role.key(1), "admin")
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
        cache.set_many({role.key(number): "cached" for number in range(9)})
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


def test_a_transaction_that_has_written_leaves_a_refresh_to_others(engine, cache):
    options = OPTIONS | {"stale_while_revalidate": "1d"}
    cache.get_or_load("key", lambda: "old", **options)
    testing.advance(4000, URL)
    with Session(engine) as db:
        demote(db)
        assert cache.get_or_load("key", lambda: "uncommitted", **options) == "old"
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
        [transaction] = transactions.current()
        transaction.began_s -= 300
        cache.get_or_load("key", lambda: "first", **options)
    assert cache.get_or_load("key", lambda: "second", **options) == "first"


def test_an_abandoned_session_does_not_slow_hits_down(engine, role):
    db = Session(engine)
    db.add(User(id=10, role="guest"))
    role.invalidate(10)
    assert transactions.INVALIDATING
    del db
    gc.collect()
    assert not transactions.INVALIDATING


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


def test_which_statements_write():
    reads = ["SELECT 'update'", " (select 1) union (select 2);", "/* a */ -- b\nWITH a AS (SELECT 1) TABLE a"]
    reads += ['SAVEPOINT "s"', "SET LOCAL statement_timeout = 1", "SELECT 1 FOR UPDATE"]
    writes = ["/* SELECT */ UPDATE a SET b = 1", "WITH a AS (DELETE FROM b) SELECT 1", "SELECT 1; DELETE FROM a"]
    writes += ["CALL anything()", "", object()]
    assert [each for each in reads + writes if may_write(each)] == writes

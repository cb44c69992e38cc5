"""A result that is loaded after a write is stored only if that very state commits."""

import asyncio
import contextvars

import pytest
from sqlalchemy import create_engine, exc, text
from sqlalchemy.orm import Session

import dynacache
from dynacache.caching.transactions import held
from tests.caching.transactions.application import (
    OPTIONS,
    URL,
    Base,
    User,
    demote,
    elsewhere,
    load_role,
    touch,
)


@pytest.mark.parametrize("kind", ["session", "connection"])
def test_a_result_is_reused_and_then_stored(engine, cache, role, sent, kind):
    with Session(engine) if kind == "session" else engine.connect() as db:
        demote(db)
        assert [role(1, db), role(1, db), role.statistics().loads] == ["guest", "guest", 1]
        assert sent == [["get"], ["lease"], ["get"]]
        db.commit()
    assert sent[3:] == [["set"]]
    assert cache.get(role.key(1)) == "guest"


def test_a_batch_is_held_too(engine, cache, role):
    def load_roles(numbers, db):
        return {number: load_role(number, db) for number in numbers}

    with Session(engine) as db:
        demote(db)
        assert role.many([1, 2], load_roles, db=db) == role.many([1, 2], load_roles, db=db) == {1: "guest", 2: "admin"}
        assert [role.statistics().loads, cache.exists(role.key(1))] == [1, False]
        db.commit()
    assert cache.get(role.key(1)) == "guest"


def fail(db):
    with pytest.raises(exc.OperationalError):
        db.execute(text("SELECT nothing"))


def roll_back_a_savepoint(db):
    with db.begin_nested() as nested:
        db.execute(text("SELECT 1"))
        nested.rollback()


@pytest.mark.parametrize(
    "later", [touch, fail, roll_back_a_savepoint, Session.rollback, lambda db: db.add(User(id=10, role=""))]
)
def test_what_follows_in_the_database_drops_it(engine, cache, role, later):
    with Session(engine) as db:
        demote(db)
        role(1, db)
        later(db)
        db.commit()
    assert [cache.exists(role.key(1)), role.statistics().discarded] == [False, 1]


@pytest.mark.parametrize("is_own", [True, False])
@pytest.mark.parametrize("is_before_the_call", [True, False])
@pytest.mark.parametrize("how", ["delete", "tag", "flush", "set"])
def test_it_loses_to_any_change_since_the_first_statement(engine, cache, role, is_own, is_before_the_call, how):
    change = {
        "delete": lambda: cache.delete(role.key(1)),
        "tag": lambda: cache.invalidate_tag("user:1"),
        "flush": cache.flush,
        "set": lambda: cache.set(role.key(1), "set"),
    }[how]

    def in_another_request():
        with Session(engine) as other, other.begin():
            change()

    with Session(engine) as db:
        demote(db)
        steps = [lambda: role(1, db), change if is_own else lambda: elsewhere(in_another_request)]
        for step in reversed(steps) if is_before_the_call else steps:
            step()
        assert role(1, db) == ("set" if how == "set" else "guest")
        db.commit()
    assert cache.get(role.key(1)) == ("set" if how == "set" else None)


def test_no_other_session_or_task_reuses_it(engine, cache, role):
    async def in_a_task():
        return cache.get_or_load("key", lambda: "committed", **OPTIONS)

    with Session(engine) as db, Session(engine) as other:
        demote(db)
        assert [role(1, db), role(1, other)] == ["guest", "admin"]
        cache.get_or_load("key", lambda: "uncommitted", **OPTIONS)
        assert asyncio.run(in_a_task()) == "committed"


def test_nothing_is_held_or_reused_with_unflushed_changes(engine, cache, role):
    with Session(engine, autoflush=False) as db:
        touch(db)
        user = db.get(User, 1)
        assert role(1, db) == "admin"
        user.role = "never saved"
        assert role(1, db) == "never saved"
        db.expire(user)
        db.commit()
    assert cache.get(role.key(1)) == "admin"


def test_a_loader_that_rolls_back_what_it_read_is_not_held(engine, cache):
    def preview():
        with db.begin_nested() as nested:
            demote(db)
            found = load_role(1, db)
            nested.rollback()
        return found

    with Session(engine) as db, db.begin():
        touch(db)
        assert cache.get_or_load("key", preview, **OPTIONS) == "guest"
    assert not cache.exists("key")


def test_a_session_that_only_a_worker_of_the_loader_uses_is_found(engine, cache):
    with elsewhere(Session, engine) as db:
        elsewhere(demote, db)
        repository = {"db": db}
        cache.get_or_load("key", lambda: contextvars.copy_context().run(load_role, 1, repository["db"]), **OPTIONS)
    assert not cache.exists("key")


@pytest.mark.parametrize("mode", ["rollback_only", "create_savepoint"])
@pytest.mark.parametrize("by_class", [True, False])
@pytest.mark.parametrize("commits", [True, False])
def test_a_joined_session_waits_for_the_outer_transaction(engine, cache, role, mode, by_class, commits):
    with engine.connect() as outer:
        touch(outer)
        bind = {"binds": {User: outer}} if by_class else {"bind": outer}
        with Session(**bind, join_transaction_mode=mode) as db, db.begin():
            cache.invalidate("other")
            db.get(User, 1).role = "guest"
            db.flush()
            role(1, db)
        assert not cache.exists(role.key(1))
        elsewhere(cache.set, "other", "old")
        outer.commit() if commits else outer.rollback()
    assert [cache.get(role.key(1)), cache.get("other")] == (["guest", None] if commits else [None, "old"])


@pytest.mark.parametrize("commits", [True, False])
def test_every_database_that_was_written_must_commit(engine, cache, role, commits):
    second = create_engine("sqlite://")
    Base.metadata.create_all(second)
    with second.connect() as outer:
        touch(outer)
        with engine.begin() as db:
            demote(db)
            role(1, db)
        assert not cache.exists(role.key(1))
        outer.commit() if commits else outer.rollback()
    second.dispose()
    assert cache.exists(role.key(1)) == commits


def test_a_failed_repeat_drops_it(engine, cache, role):
    with Session(engine) as db, db.begin():
        demote(db)
        with dynacache.Client(URL) as closed:
            closed.invalidate("other")
        role(1, db)
    assert [cache.exists(role.key(1)), role.statistics().discarded] == [False, 1]


@pytest.mark.parametrize("limit", ["LIMIT_RESULTS", "LIMIT_BYTES"])
def test_what_is_held_is_bounded(engine, cache, monkeypatch, limit):
    monkeypatch.setattr(held, limit, 3 if limit == "LIMIT_RESULTS" else 3500)
    page = cache.cached(key="{number}", **OPTIONS)(lambda number: bytes(1000))
    with engine.begin() as db:
        touch(db)
        for number in range(5):
            page(number)
    assert [len(list(cache.scan())), page.statistics().discarded] == [3, 2]


def test_a_function_that_is_never_stored_warns_once(engine, role, caplog):
    def request(number, *, writes_again):
        with engine.connect() as db:
            touch(db)
            role(number, db)
            if writes_again:
                touch(db)
            db.commit()

    for number in range(2, 5):
        for _ in range(5):
            request(1, writes_again=True)
        request(number, writes_again=False)
    assert not caplog.messages
    for _ in range(25):
        request(1, writes_again=True)
    [warning] = caplog.messages
    assert "load_role was not cached" in warning
    assert "wrote again after the call" in warning

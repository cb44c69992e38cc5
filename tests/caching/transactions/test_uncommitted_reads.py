"""Without transaction tracking, a row that may be rolled back is not cached, and other results are."""

import asyncio
import contextvars
import gc
import weakref

import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session
from sqlalchemy.util import greenlet_spawn

from tests.caching.transactions.application import OPTIONS, Base, User, demote, load_role


@pytest.fixture
def engine(tmp_path):
    made = create_engine(f"sqlite:///{tmp_path}/users.db")
    Base.metadata.create_all(made)
    with Session(made) as db:
        db.add_all(User(id=number, role="admin") for number in range(3))
        db.commit()
    yield made
    made.dispose()


def add_guests(db):
    db.execute(User.__table__.delete())
    db.execute(User.__table__.insert(), [{"id": number, "role": "guest"} for number in range(3)])


@pytest.mark.parametrize("write", [demote, add_guests])
@pytest.mark.parametrize("connect", [Session, lambda engine: engine.connect()])
def test_a_row_that_is_rolled_back_is_not_cached(engine, role, read, connect, write):
    with connect(engine) as db:
        write(db)
        assert role(1, db) == "guest"
        db.rollback()
        assert role(1, db) == "admin"
    assert (read(), role.statistics().discarded, role.statistics().hits) == ("admin", 1, 1)


def test_a_change_that_the_loader_flushes_is_not_cached(engine, cache):
    @cache.cached(ignore="db", **OPTIONS)
    def guests(db):
        return db.query(User).filter_by(role="guest").count()

    with Session(engine) as db:
        db.add(User(id=7, role="guest"))
        assert guests(db) == 1
    with Session(engine) as db:
        assert guests(db) == 0


def test_outer_functions_batches_refreshes_and_tasks_store_nothing_either(engine, cache, role, read):
    @cache.cached(ignore=["db", "role"], **OPTIONS)
    def title(db):
        return role(1, db).title()

    @cache.cached(ignore="db", **OPTIONS)
    async def later(db):
        return await greenlet_spawn(load_role, 1, db)

    with Session(engine) as db:
        demote(db)
        assert (title(db), role.refresh(1, db), asyncio.run(later(db))) == ("Guest", "guest", "guest")
        assert role.many([1], lambda numbers, db: {1: load_role(1, db)}, db=db) == {1: "guest"}
    with Session(engine) as db:
        assert (read(), title(db), asyncio.run(later(db))) == ("admin", "Admin", "admin")


def test_a_loader_that_does_not_use_the_transaction_is_cached(engine, role, read):
    with Session(engine) as db:
        demote(db)
        assert (read(), read(), role.statistics().hits) == ("admin", "admin", 1)


@pytest.mark.parametrize("ending", ["commit", "rollback"])
def test_a_loader_that_writes_in_its_own_transaction_is_cached(engine, cache, ending):
    @cache.cached(ignore="engine", **OPTIONS)
    def report():
        with engine.connect() as db:
            db.execute(text("CREATE TEMP TABLE ids AS SELECT id FROM users"))
            count = db.scalar(text("SELECT count(*) FROM ids"))
            getattr(db, ending)()
        return count

    assert (report(), report(), report.statistics().hits) == (3, 3, 1)


def test_a_task_that_outlives_its_loader_keeps_no_ended_transactions(engine, cache):
    def write():
        with engine.connect() as db:
            demote(db)
            return weakref.ref(db)

    inherited = []

    @cache.cached(ignore="inherited", **OPTIONS)
    def start():
        inherited.append(contextvars.copy_context())

    start()
    connections = [inherited[0].run(write) for _ in range(3)]
    gc.collect()
    assert [each() for each in connections[:-1]] == [None, None]


def test_writes_that_are_committed_do_not_count(engine, role):
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as db:
        demote(db)
        assert (role(1, db), role(1, db)) == ("guest", "guest")
    with Session(engine) as db:
        demote(db)
        db.commit()
        assert (role(2, db), role(2, db)) == ("admin", "admin")
    assert role.statistics().hits == 2


def test_a_function_that_is_never_stored_names_the_remedy(engine, role, caplog):
    for _ in range(10):
        with Session(engine) as db:
            demote(db)
            role(1, db)
    assert caplog.text.count("track_transactions()") == 1

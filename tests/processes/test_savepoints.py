"""An old result hides a loader's error only if the caller can still commit all that it has done."""

import asyncio
import contextlib
import contextvars
import itertools
import subprocess
import sys

import flask
import flask_sqlalchemy
import psycopg
import pytest
import sqlalchemy
from sqlalchemy import exc, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

import dynacache
from dynacache import testing
from dynacache.caching.transactions.savepoints import protection
from dynacache.contrib.savepoints import savepoint_hook
from tests.caching.transactions.application import elsewhere, tracked
from tests.processes.postgres import running_postgres

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.xdist_group("patterns")]
URL = "memory://savepoints"
OPTIONS = {"ttl": 600, "stale_while_revalidate": "1d", "timeout": 60}
FAILS = "SELECT 1 / 0"
DISCONNECTS = "SELECT pg_terminate_backend(pg_backend_pid())"
KEYS = itertools.count()
when_tracked = pytest.mark.parametrize("engine", ["tracked"], indirect=True)


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)


@pytest.fixture(scope="module")
def server(postgres_programs):
    with running_postgres(postgres_programs) as running:
        running.execute("CREATE TABLE orders (id int PRIMARY KEY)")
        yield running


@pytest.fixture
def saved(server):
    server.execute("DELETE FROM orders")
    return lambda: [number for (number,) in server.execute("SELECT id FROM orders ORDER BY id")]


@pytest.fixture(params=["untracked", "tracked"])
def engine(request, server):
    made = sqlalchemy.create_engine(server.url.replace("postgresql", "postgresql+psycopg"))
    with tracked() if request.param == "tracked" else contextlib.nullcontext():
        yield made
    made.dispose()


@pytest.fixture
def db(engine, saved):
    with Session(engine) as session:
        yield session


@pytest.fixture
def connection(server, saved):
    with psycopg.connect(server.url) as made:
        yield made


@pytest.fixture(scope="module")
def cache():
    with dynacache.Client(URL) as client:
        yield client


def stale_key(cache):
    key = f"key:{next(KEYS)}"
    elsewhere(lambda: cache.get_or_load(key, lambda: "old", **OPTIONS))
    testing.advance(700, URL)
    return key


@pytest.fixture
def refresh(cache):
    """Calls a cached function whose result is stale. It runs ``work(db)``, and returns "new"."""

    def call(db, work):
        @cache.cached(key=stale_key(cache), **OPTIONS)
        def function(db):
            work(db)
            return "new"

        return function(db)

    return call


def fail(db):
    db.execute(FAILS if isinstance(db, psycopg.Connection) else text(FAILS))


def query_and_fail(db):
    db.scalars(sqlalchemy.select(Order)).all()
    fail(db)


@pytest.mark.parametrize("autoflush", [True, False])
@pytest.mark.parametrize("before", ["nothing", "pending", "flushed", "nested", "nested and flushed"])
@pytest.mark.parametrize(("work", "result"), [(query_and_fail, "old"), (lambda db: db.get(Order, 9), "new")])
def test_a_session_keeps_its_changes(db, saved, refresh, autoflush, before, work, result):
    db.autoflush = autoflush
    nested = db.begin_nested() if "nested" in before else None
    if before != "nothing":
        db.add(Order(id=1))
    if "flushed" in before:
        db.flush()
    assert refresh(db, work) == result
    if nested:
        nested.commit()
    db.add(Order(id=2))
    db.commit()
    assert saved() == ([2] if before == "nothing" else [1, 2])


def test_a_query_on_the_drivers_cursor_is_undone(db, saved, refresh):
    db.execute(text("INSERT INTO orders VALUES (1)"))
    assert refresh(db, lambda db: db.connection().connection.cursor().execute(FAILS)) == "old"
    db.commit()
    assert saved() == [1]


@when_tracked
def test_a_query_on_the_drivers_cursor_is_not_hidden_without_a_savepoint(db, refresh):
    db.execute(text("INSERT INTO orders VALUES (1)"))
    with pytest.raises(psycopg.errors.DivisionByZero):
        refresh(None, lambda _: db.connection().connection.cursor().execute(FAILS))


def test_an_unfinished_object_is_not_flushed(db, saved, refresh):
    db.add(order := Order())
    assert refresh(db, lambda db: 1 / 0) == "old"
    order.id = 1
    db.commit()
    assert saved() == [1]


def test_a_failed_flush_is_not_hidden(server, db, refresh):
    server.execute("INSERT INTO orders VALUES (1)")
    db.add(Order(id=1))
    with pytest.raises(exc.IntegrityError):
        refresh(db, query_and_fail)


@pytest.mark.parametrize("end", [Session.rollback, Session.close])
def test_a_loader_that_discards_the_callers_changes_is_not_hidden(db, refresh, end):
    db.add(Order(id=1))
    with pytest.raises(exc.DataError):
        refresh(db, lambda db: (end(db), fail(db)))


@pytest.mark.parametrize(("after", "result"), [(fail, "old"), (lambda db: db.get(Order, 9), "new")])
def test_a_loader_may_commit_a_session(db, saved, refresh, after, result):
    db.add(Order(id=1))
    db.flush()
    assert refresh(db, lambda db: (db.add(Order(id=2)), db.commit(), after(db))) == result
    db.add(Order(id=3))
    db.commit()
    assert saved() == [1, 2, 3]


def test_loads_nest(db, saved, refresh):
    def outer(db):
        db.add(Order(id=2))
        assert refresh(db, query_and_fail) == "old"
        with db.begin_nested():
            db.add(Order(id=3))
        fail(db)

    db.add(Order(id=1))
    db.flush()
    assert refresh(db, outer) == "old"
    db.commit()
    assert saved() == [1, 2, 3]


def test_a_lost_connection_is_hidden_only_if_the_caller_had_no_transaction(db, saved, refresh):
    assert refresh(db, lambda db: db.execute(text(DISCONNECTS))) == "old"
    db.add(Order(id=1))
    db.commit()
    db.add(Order(id=2))
    db.flush()
    with pytest.raises(exc.OperationalError):
        refresh(db, lambda db: db.execute(text(DISCONNECTS)))
    assert saved() == [1]


def test_autocommit_needs_no_savepoint(engine, refresh):
    with Session(engine.execution_options(isolation_level="AUTOCOMMIT")) as db:
        db.get(Order, 1)
        assert [refresh(db, fail), refresh(db, lambda db: db.get(Order, 1))] == ["old", "new"]


@pytest.mark.usefixtures("engine")
def test_a_savepoint_does_not_commit_on_sqlite(refresh):
    engine = sqlalchemy.create_engine("sqlite://")
    Base.metadata.create_all(engine)
    with Session(engine) as db:
        db.get(Order, 1)
        assert refresh(db, lambda db: db.execute(text("INSERT INTO orders VALUES (1)"))) == "new"
        db.rollback()
        assert db.get(Order, 1) is None
    engine.dispose()


def test_a_connection_of_sqlalchemy(engine, saved, refresh):
    with engine.connect() as db:
        assert refresh(db, fail) == "old"
        db.execute(text("INSERT INTO orders VALUES (1)"))
        assert refresh(db, fail) == "old"
        db.commit()
    assert saved() == [1]


def test_flask_sqlalchemy(engine, saved, refresh):
    app = flask.Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = engine.url
    db = flask_sqlalchemy.SQLAlchemy(app)
    with app.app_context():
        db.session.add(Order(id=1))
        assert refresh(None, lambda _: query_and_fail(db.session)) == "old"
        db.session.commit()
        db.engine.dispose()
    assert saved() == [1]


def test_a_batch_and_a_closure(cache, db, saved):
    db.add(Order(id=1))
    key = stale_key(cache)
    assert cache.get_or_load_many([key], lambda keys: query_and_fail(db), **OPTIONS) == {key: "old"}
    assert cache.get_or_load(stale_key(cache), lambda: query_and_fail(db), **OPTIONS) == "old"
    db.commit()
    assert saved() == [1]


def test_a_method_protects_its_session_but_leaves_a_connection_alone(cache, db, connection, saved):
    class Orders:
        @cache.cached(key=stale_key(cache), **OPTIONS)
        def count(self):
            self.shared.execute("INSERT INTO orders VALUES (2)")  # as another thread might
            query_and_fail(self.db)

    orders = Orders()
    orders.db = db
    orders.shared = connection
    connection.execute("SELECT 1")
    db.add(Order(id=1))
    assert orders.count() == "old"
    db.commit()
    connection.commit()
    assert saved() == [1, 2]


@when_tracked
@pytest.mark.parametrize("in_worker", [False, True])
def test_a_session_is_protected_however_the_loader_finds_it(db, saved, refresh, in_worker):
    def work(_):
        asyncio.run(asyncio.to_thread(query_and_fail, db)) if in_worker else query_and_fail(db)

    elsewhere(db.add, Order(id=1))
    assert refresh(None, work) == "old"
    db.commit()
    assert saved() == [1]


@when_tracked
def test_a_loader_may_set_the_isolation_level_of_its_own_transaction(engine, refresh):
    def work(_):
        with Session(engine) as own:
            own.execute(text("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"))
            own.get(Order, 1)

    assert refresh(None, work) == "new"


@when_tracked
@pytest.mark.parametrize("is_child", [False, True])
@pytest.mark.parametrize("query_fails", [False, True])
def test_the_statement_of_another_task_is_never_rolled_back(engine, saved, cache, is_child, query_fails):
    @cache.cached(key=stale_key(cache), **OPTIONS)
    async def function(db):
        await db.execute(text("SELECT 1"))
        context = contextvars.copy_context() if is_child else contextvars.Context()
        await asyncio.create_task(db.execute(text("INSERT INTO orders VALUES (1)")), context=context)
        await db.execute(text(FAILS if query_fails else "SELECT 1"))
        raise KeyError

    async def request():
        made = create_async_engine(engine.url.set(drivername="postgresql+asyncpg"), poolclass=sqlalchemy.NullPool)
        async with AsyncSession(made) as db, db.begin():
            return await function(db)

    if query_fails and not is_child:
        with pytest.raises(exc.DBAPIError, match="division by zero"):
            asyncio.run(request())
    else:
        assert [asyncio.run(request()), saved()] == ["old", [1]]


@pytest.mark.parametrize("engine", ["untracked"], indirect=True)
def test_a_database_error_that_is_hidden_without_a_savepoint_warns_once(db, caplog):
    repository = {"db": db}
    with dynacache.Client(URL) as cache:
        for loader, warnings in [(lambda: fail(db), 0), (lambda: 1 / 0, 0), *[(lambda: fail(repository["db"]), 1)] * 2]:
            assert cache.get_or_load(stale_key(cache), loader, **OPTIONS) == "old"
            assert caplog.text.count("track_transactions()") == warnings


def test_psycopg(connection, saved, refresh):
    def insert(number):
        connection.execute("INSERT INTO orders VALUES (%s)", [number])

    assert refresh(connection, fail) == "old"
    insert(1)
    assert refresh(connection, lambda db: (insert(2), fail(db))) == "old"
    assert refresh(connection, lambda db: (insert(3), 1 / 0)) == "old"
    assert refresh(connection, lambda db: insert(4)) == "new"
    assert refresh(connection, lambda db: (db.commit(), insert(5))) == "new"
    connection.commit()
    assert saved() == [1, 4, 5]
    insert(6)
    with pytest.raises(psycopg.errors.DivisionByZero):
        refresh(connection, lambda db: (db.rollback(), fail(db)))
    connection.rollback()


def test_tasks_that_share_a_psycopg_connection(server, saved, cache):
    keys = [stale_key(cache) for _ in range(3)]

    @cache.cached(key="{key}", **OPTIONS)
    async def function(key, db, statement, barrier):
        await barrier.wait()
        await db.execute(statement)
        return "new"

    async def main():
        async with await psycopg.AsyncConnection.connect(server.url) as db:
            await db.execute("INSERT INTO orders VALUES (1)")
            barrier = asyncio.Barrier(2)
            results = await asyncio.gather(*[function(key, db, "SELECT 1", barrier) for key in keys[:2]])
            return [*results, await function(keys[2], db, FAILS, asyncio.Barrier(1))]

    assert asyncio.run(main()) == ["new", "new", "old"]
    assert saved() == [1]


def test_a_hook_runs_only_for_a_load_with_an_old_result(cache, refresh):
    events = []

    class Savepoint:
        def __enter__(self):
            events.append("begin")

        def __exit__(self, kind, *_):
            events.append(kind)
            if kind is KeyError:
                raise ConnectionError

    hook = savepoint_hook(lambda arguments: Savepoint() if "db" in arguments else None)
    try:
        same = cache.cached(key="same", **OPTIONS)(lambda db: db)
        assert [same("db"), same("db"), refresh("other", len), events] == ["db", "db", "new", []]
        assert [refresh("db", len), refresh("db", int)] == ["new", "old"]
        with pytest.raises(KeyError):
            refresh("db", {}.pop)
    finally:
        protection.HOOKS.remove(hook)
    assert events == ["begin", None, "begin", ValueError, "begin", KeyError]


def test_no_framework_is_imported():
    program = """
import sys, dynacache, dynacache.testing
cache = dynacache.Client("memory://")
options = {"ttl": 600, "stale_if_error": "1d", "timeout": 60}
cache.get_or_load("key", lambda: 1, **options)
dynacache.testing.advance(700)
assert cache.get_or_load("key", lambda: 1 / 0, **options) == 1
assert not {"django", "flask", "psycopg", "sqlalchemy"} & set(sys.modules)
"""
    subprocess.run([sys.executable, "-c", program], check=True)

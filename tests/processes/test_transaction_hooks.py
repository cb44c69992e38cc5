"""Transaction tracking follows every kind of PostgreSQL transaction, and changes nothing while the database is down."""

import asyncio
import contextlib
import subprocess
import sys
import uuid

import pytest
import sqlalchemy
from sqlalchemy import event, exc, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session

import dynacache
from dynacache import testing
from tests.caching.transactions.application import OPTIONS, elsewhere, tracked
from tests.processes.nodes import ROOT, until
from tests.processes.postgres import running_postgres

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.xdist_group("patterns")]
URL = "memory://hooks"
INSERT = text("INSERT INTO jobs VALUES (1)")


@pytest.fixture(scope="module")
def server(postgres_programs):
    with running_postgres(postgres_programs) as running:
        running.execute("CREATE TABLE jobs (id int)")
        yield running


@pytest.fixture
def cache():
    with dynacache.Client(f"{URL}/{uuid.uuid4().hex}?timeout=60s") as client:
        testing.advance(600, URL)
        yield client


def engine_of(server):
    return sqlalchemy.create_engine(
        server.url.replace("postgresql", "postgresql+psycopg"), poolclass=sqlalchemy.NullPool
    )


@pytest.mark.usefixtures("postgres_programs")
def test_django():
    """Its settings and transaction tracking cannot be undone, so its cases have a process of their own."""
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/processes/django_hooks.py"]
    subprocess.run(command, cwd=ROOT, check=True)


@pytest.mark.parametrize("commits", [True, False])
@pytest.mark.parametrize("way", ["nested", "two phases", "session in two phases", "SQL", "connection of a session"])
def test_every_way_to_begin_is_followed(server, cache, way, commits):
    engine = engine_of(server)
    with tracked(), Session(engine, twophase="two" in way) if "session" in way else engine.connect() as db:
        ender = db.connection() if way == "connection of a session" else db
        if way == "SQL":
            db.execution_options(isolation_level="AUTOCOMMIT").execute(text("BEGIN"))
        elif way == "session in two phases":
            db.begin()
        elif "session" not in way:
            db.begin_nested() if way == "nested" else db.begin_twophase()
        cache.invalidate("refilled")
        db.execute(INSERT)
        cache.get_or_load("held", lambda: "new", **OPTIONS)
        elsewhere(cache.set, "refilled", "old")
        assert not cache.exists("held")
        verb = "commit" if commits else "rollback"
        db.execute(text(verb)) if way == "SQL" else getattr(ender, verb)()
        assert cache.get_many(["held", "refilled"]) == ({"held": "new"} if commits else {"refilled": "old"})


def test_a_copy_through_the_driver_is_a_write(server, cache):
    async def with_asyncpg():
        url = server.url.replace("postgresql", "postgresql+asyncpg")
        async with create_async_engine(url, poolclass=sqlalchemy.NullPool).connect() as db:
            await db.execute(text("SELECT 1"))
            await (await db.get_raw_connection()).driver_connection.copy_records_to_table("jobs", records=[(1,)])
            cache.get_or_load("asyncpg", lambda: "undone", **OPTIONS)

    with tracked():
        asyncio.run(with_asyncpg())
        with Session(engine_of(server)) as db:
            with db.connection().connection.cursor().copy("COPY jobs FROM STDIN") as copy:
                copy.write_row([1])
            cache.get_or_load("psycopg", lambda: "undone", **OPTIONS)
    assert not cache.get_many(["asyncpg", "psycopg"])


def test_a_failure_on_the_drivers_own_cursor_makes_the_commit_uncertain(server, cache):
    with tracked(), engine_of(server).begin() as db:
        db.execute(INSERT)
        cache.get_or_load("held", lambda: "lost", **OPTIONS)
        with pytest.raises(Exception, match="division by zero"):
            db.connection.cursor().execute("SELECT 1 / 0")
    assert not cache.exists("held")


def test_each_hook_leaves_sqlalchemy_as_it_is_while_the_database_is_down(server, cache, caplog):
    def write(db):
        db.execute(INSERT)

    def begin_block(db):
        db.rollback()
        with db.begin():
            write(db)

    def nest(db):
        with db.begin_nested():
            write(db)

    def attempt(step, db):
        try:
            step(db)
        except exc.SQLAlchemyError as error:
            return type(error)

    def through_a_restart():
        """Return the errors, the number of attempts to connect, and the rows that were saved afterwards."""
        server.execute("DELETE FROM jobs")
        engine = engine_of(server)
        attempts = []
        event.listen(engine, "do_connect", lambda *_: attempts.append(1))
        steps = [write, begin_block, nest, lambda db: db.commit(), lambda db: db.rollback()]
        with contextlib.ExitStack() as stack:
            cases = [(step, stack.enter_context(db)) for step in steps for db in (engine.connect(), Session(engine))]
            for _, db in cases:
                write(db)
            cache.invalidate("key")
            server.stop()
            try:
                errors = [attempt(step, db) for step, db in cases * 3]
            finally:
                server.start()
            for _, db in cases:
                db.rollback()
                write(db)
                db.commit()
        return errors, len(attempts), len(server.execute("TABLE jobs"))

    errors, attempts, saved = through_a_restart()
    assert [exc.OperationalError in errors, saved] == [True, 10]
    with tracked():
        assert through_a_restart() == (errors, attempts, saved)
    assert "could not follow" not in caplog.text


def test_the_old_row_of_a_standby_is_cached_only_without_the_setting(postgres_programs, server, cache):
    server.execute("CREATE TABLE prices AS SELECT 100 AS cents")
    lagging = dynacache.Client(URL, namespace=uuid.uuid4().hex, max_database_lag="5m", timeout=60)
    with lagging, running_postgres(postgres_programs, primary=server) as standby:

        def load():
            [(cents,)] = standby.execute("TABLE prices")
            return cents

        def prices():
            return [each.get_or_load(key, load, tags=[key], **OPTIONS) for each in (cache, lagging) for key in "ab"]

        standby.execute("SELECT pg_wal_replay_pause()")
        until(lambda: standby.execute("SELECT pg_get_wal_replay_pause_state()") == [("paused",)], 60, "replay pauses")
        server.execute("UPDATE prices SET cents = 200")
        for each in (cache, lagging):
            each.invalidate("a")
            each.invalidate_tag("b")
        testing.advance(1, URL)
        assert prices() == [100] * 4
        standby.execute("SELECT pg_wal_replay_resume()")
        until(lambda: load() == 200, 60, "the standby catches up")
        testing.advance(301, URL)
        assert prices() == [100, 100, 200, 200]
        assert lagging.get_many(["a", "b"]) == {"a": 200, "b": 200}

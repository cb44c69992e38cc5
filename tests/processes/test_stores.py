"""Read-through, write-through and write-behind on real nodes, with SQLite and PostgreSQL."""

import contextlib
import itertools
import os
import random
import sqlite3
import subprocess
import sys
import threading
import time
import types
import uuid
from concurrent.futures import ThreadPoolExecutor

import anyio
import psycopg
import pytest

import dynacache
from dynacache import Change, RowRefused, WriteBehind
from dynacache.caching.backing import backed_cache, write_behind
from dynacache.common.wire.messages import DELETE, FLAG_MAY_MISS, GET
from dynacache.contrib.postgres import PostgresStore
from dynacache.contrib.sqlite import SQLiteStore
from dynacache.errors import ReplicasFull
from tests.processes.nodes import HOST, ROOT, free_ports, until
from tests.processes.postgres import running_postgres
from tests.processes.urls import url_of

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("patterns")]
PATIENT = {"prefix": "row:", "ttl": 600, "timeout": 60}
ROUNDS = int(os.environ.get("DYNACACHE_TEST_STORE_WRITES", "150"))


@pytest.fixture(scope="module")
def postgres(postgres_programs):
    with running_postgres(postgres_programs) as server:
        yield server


@pytest.fixture
def url(servers):
    return f"{url_of(servers)}/{uuid.uuid4().hex}?timeout=60s"


@pytest.fixture
def cache(url):
    with dynacache.Client(url) as client:
        yield client


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def database(request, tmp_path):
    """A function that opens a store, and one that runs a statement."""
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            server = request.getfixturevalue("postgres")
            server.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            kind, place, execute = PostgresStore, server.url, server.execute
        else:
            kind, place = SQLiteStore, tmp_path / "app.db"
            connection = stack.enter_context(contextlib.closing(sqlite3.connect(place, isolation_level=None)))
            execute = lambda statement: connection.execute(statement).fetchall()  # noqa: E731
        yield lambda *given, **named: stack.enter_context(kind(place, *given, **named)), execute


class Table:
    """A store in memory that can be down."""

    def __init__(self):
        self.rows, self.batches, self.loads, self.is_down = {}, [], 0, False

    def load(self, key):
        self.loads += 1
        return self.rows.get(key)

    def write(self, changes):
        if self.is_down:
            raise ConnectionError("down")
        self.batches.append(len(changes))
        self.rows.update((change.key, change.value) for change in changes)


def test_write_through_to_a_table_of_ones_own(cache, database):
    store, execute = database
    execute("""CREATE TABLE "odd %s" (id INTEGER PRIMARY KEY, "a b" TEXT NOT NULL, other TEXT DEFAULT 'kept')""")
    rows = cache.backed_by(store("odd %s", key="id", columns=["a b"]), **PATIENT)
    assert rows.get(1, "none") == "none"
    rows.set(1, {"a b": "'; DROP TABLE x; --"})
    assert execute('SELECT * FROM "odd %s"') == [(1, "'; DROP TABLE x; --", "kept")]
    assert cache.get("row:1") == rows.get(1) == {"a b": "'; DROP TABLE x; --"}
    for bad in ({"a b": None}, {"c": 1}, "text"):
        with pytest.raises(RowRefused):
            rows.set(1, bad)
    execute("""UPDATE "odd %s" SET "a b" = 'outside'""")
    rows.invalidate(1)
    assert rows.get(1) == {"a b": "outside"}
    rows.delete(1)
    assert (rows.get(1), execute('SELECT * FROM "odd %s"')) == (None, [])
    with pytest.raises((sqlite3.Error, psycopg.Error), match="misspelt"):
        store("odd %s", key="id", columns=["misspelt"]).load(1)


def test_a_queued_change_does_not_undo_a_later_one(database):
    store = database[0]()
    store.write([Change("a", (1, b"x"), 20, True), Change("b", None, 20, True), Change("c", b"raw", 20, True)])
    store.write([Change("a", "late", 10, True), Change("b", "late", 10, True)])
    assert [store.load(key) for key in "abc"] == [(1, b"x"), None, b"raw"]
    store.write([Change("a", "direct, with a slow clock", 5)])
    store.write([Change("a", "repeated", 20, True)])
    assert store.load("a") == "direct, with a slow clock"


def test_a_refused_row_is_reported_and_holds_up_no_other(cache, database):
    store, execute = database
    execute("CREATE TABLE stock (id INTEGER PRIMARY KEY, count INTEGER CHECK (count >= 0))")
    failed, stock = [], store("stock", key="id", columns=["count"])
    behind = WriteBehind(delay=600, timeout=120, on_failure=lambda change, error: failed.append(change.key))
    with cache.backed_by(stock, write_behind=behind, **PATIENT) as rows:
        for number in range(10):
            rows.set(number, {"count": -1 if number == 4 else 1})
    assert (failed, execute("SELECT count(*) FROM stock"), rows.get(4)) == ([4], [(9,)], None)
    unwatched = cache.backed_by(stock, write_behind=WriteBehind(attempts=1, timeout=120), **PATIENT)
    unwatched.set(1, {"count": -1})
    with pytest.raises(RowRefused, match="1 rows"):
        unwatched.flush()
    assert unwatched.get(1) == {"count": 1}


def test_write_behind_coalesces_and_is_flushed_with_the_client(url):
    table = Table()
    with dynacache.Client(url) as cache, dynacache.Client(url) as other:
        rows = cache.backed_by(table, write_behind=WriteBehind(delay=600, timeout=120), **PATIENT)
        value = []
        for number in range(30):
            value.append(number)
            rows.set(number % 3, value)
        rows.delete(0)
        assert (rows.pending, table.rows, rows.get(0)) == (3, {}, None)
        assert other.backed_by(table, **PATIENT).get(1) == rows.get(1) == list(range(29))
    assert (table.batches, table.loads) == ([3], 0)
    assert table.rows == {0: None, 1: list(range(29)), 2: list(range(30))}


def test_a_full_queue_refuses_and_an_outage_loses_nothing(cache):
    table, failed = Table(), []
    table.is_down = True
    behind = WriteBehind(max_pending=4, batch_size=3, timeout=0.05, on_failure=lambda change, _: failed.append(change))
    rows = cache.backed_by(table, write_behind=behind, **PATIENT)
    for number in (0, 1, 2, 3, 0):
        rows.set(number, "queued")
    with pytest.raises(dynacache.Overloaded):
        rows.set(4, "refused")
    with pytest.raises(dynacache.TimedOut, match=r"4 rows are not in the database.*ConnectionError"):
        rows.flush()
    table.is_down = False
    rows.flush(120)
    assert (table.rows, rows.get(4), failed) == (dict.fromkeys(range(4), "queued"), None, [])
    assert max(table.batches) <= 3
    table.is_down = True
    rows.set(0, "lost")
    with pytest.raises(dynacache.TimedOut):
        rows.close()
    assert ([change.value for change in failed], rows.get(0)) == (["lost"], "queued")
    with pytest.raises(dynacache.UnavailableError, match="closed"):
        rows.set(0, "late")


def test_a_write_without_the_cache_reaches_the_database_and_says_so():
    table = Table()
    with dynacache.Client(f"{HOST}:{free_ports(1)[0]}", lazy=True, fail_fast=True) as cache:
        rows = cache.backed_by(table, prefix="row:")
        with pytest.raises(dynacache.UncertainError, match="the database has the change"):
            rows.set(1, "new")
        assert rows.get(1) == "new"


def test_the_queue_is_flushed_at_exit(url, tmp_path):
    code = """
import sys, dynacache, dynacache.contrib.sqlite as sqlite
behind = dynacache.WriteBehind(delay=600)
cache = dynacache.Client(sys.argv[1])
cache.backed_by(sqlite.SQLiteStore(sys.argv[2]), prefix="r:", write_behind=behind).set(1, "kept")
"""
    subprocess.run([sys.executable, "-c", code, url, tmp_path / "app.db"], cwd=ROOT, check=True)
    with SQLiteStore(tmp_path / "app.db") as store:
        assert store.load(1) == "kept"


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_async_stores_and_cancelled_writes(backend, url):
    table = Table()

    async def main():
        writing, may_finish = anyio.Event(), anyio.Event()

        class Awaited:
            async def load(self, key):
                return table.load(key)

            async def write(self, changes):
                table.write(changes)
                writing.set()
                await may_finish.wait()

        async with dynacache.connect(url) as cache:
            rows = cache.backed_by(Awaited(), **PATIENT)
            assert await rows.get(1) is None
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(rows.set, 1, "through")
                await writing.wait()
                tasks.cancel_scope.cancel()
            may_finish.set()
            while await rows.get(1) != "through":  # noqa: ASYNC110
                await anyio.sleep(0.01)
            queued = cache.backed_by(table, write_behind=WriteBehind(delay=600, timeout=120), **PATIENT)
            await queued.set(2, "behind")
            await queued.flush()
            await queued.delete(1)
            assert (await rows.get(1), queued.pending, table.rows) == (None, 1, {1: "through", 2: "behind"})

    anyio.run(main, backend=backend)
    assert table.rows == {1: None, 2: "behind"}


@pytest.mark.slow
@pytest.mark.real_nodes
def test_cache_and_database_agree_after_a_restart(url, postgres):
    """Four clients race on a few shared keys. Each also counts up in a key of its own, which must lose nothing."""
    halfway, is_back = threading.Barrier(5), threading.Event()

    def work(number):
        chance, last = random.Random(number), None
        behind = WriteBehind(delay=0.01, timeout=120) if number % 2 else None
        with dynacache.Client(url) as cache, PostgresStore(postgres.url, "raced") as store:
            rows = cache.backed_by(store, write_behind=behind, **PATIENT)
            step = since = 0
            while since < ROUNDS // 3:
                step, since = step + 1, since + is_back.is_set()
                if step == ROUNDS // 3:
                    halfway.wait(120)
                try:
                    rows.get(chance.randrange(8))
                    rows.set(chance.randrange(8), None if chance.random() < 0.2 else (number, step))
                    rows.set(f"own{number}", step)
                    last = step
                except psycopg.OperationalError:
                    is_back.wait(0.05)
            rows.close()
        return last

    with ThreadPoolExecutor(4) as threads:
        running = [threads.submit(work, number) for number in range(4)]
        try:
            halfway.wait(120)
            postgres.stop()
            postgres.start()
        finally:
            is_back.set()
        lasts = [each.result() for each in running]
    with dynacache.Client(url) as cache, PostgresStore(postgres.url, "raced") as store:
        assert [store.load(f"own{number}") for number in range(4)] == lasts
        keys = [*range(8), *(f"own{number}" for number in range(4))]
        rows = cache.backed_by(store, level="all", **PATIENT)
        assert [rows.get(key) for key in keys] == [store.load(key) for key in keys]


STAMPEDE = """
import os, sys, threading, dynacache, psycopg
from concurrent.futures import ThreadPoolExecutor

cache = dynacache.Client(sys.argv[1])

@cache.cached(key="report", ttl=600, timeout=60, max_wait=600, lease=float(sys.argv[3]))
def report():
    with psycopg.connect(sys.argv[2], autocommit=True) as database:
        database.execute("INSERT INTO queries VALUES (%s)", [os.getpid()])
        database.execute("SELECT pg_advisory_lock_shared(1)")
        return "done"

with ThreadPoolExecutor(25) as threads:
    arrived = threading.Barrier(25, lambda: print("ready", flush=True))
    print(list(threads.map(lambda _: (arrived.wait(), report())[1], range(25))).count("done"))
"""


@pytest.mark.slow
@pytest.mark.parametrize("kills", [0, 1])
@pytest.mark.real_nodes
def test_200_callers_in_8_processes_make_one_query_and_one_more_after_a_kill(url, postgres, kills):
    postgres.execute("DROP TABLE IF EXISTS queries; CREATE TABLE queries (process INTEGER)")
    command = [sys.executable, "-c", STAMPEDE, url, postgres.url, "6" if kills else "60"]
    with contextlib.ExitStack() as stack:
        gate = stack.enter_context(psycopg.connect(postgres.url, autocommit=True))
        gate.execute("SELECT pg_advisory_lock(1)")  # the query lasts until every caller has arrived
        workers = {}
        for _ in range(8):
            worker = stack.enter_context(subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True))
            stack.callback(worker.kill)
            workers[worker.pid] = worker
            assert worker.stdout.readline() == "ready\n"
        ((loading,),) = until(lambda: postgres.execute("SELECT process FROM queries"), 120, "a query runs")
        if kills:
            workers.pop(loading).kill()
        gate.execute("SELECT pg_advisory_unlock(1)")
        assert [worker.stdout.read() for worker in workers.values()] == ["25\n"] * (8 - kills)
    assert postgres.execute("SELECT count(*) FROM queries") == [(1 + kills,)]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("closes", [True, False])
def test_a_cancelled_write_is_finished_before_the_client_ends(backend, closes, url, cache):
    writing = threading.Event()

    class Slow(Table):
        def write(self, changes):
            writing.set()
            time.sleep(0.2)
            super().write(changes)

    table = Slow()
    table.rows[1] = "old"

    async def main():
        client = dynacache.connect(url, lazy=True)
        rows = client.backed_by(table, **PATIENT)
        assert await rows.get(1) == "old"
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(rows.set, 1, "new")
            await anyio.to_thread.run_sync(writing.wait)
            tasks.cancel_scope.cancel()
        if closes:
            await client.aclose()
            assert table.batches == [1]

    anyio.run(main, backend=backend)
    assert (table.batches, cache.backed_by(table, level="all", **PATIENT).get(1)) == ([1], "new")


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("is_down", [False, True])
def test_the_queue_is_finished_when_the_event_loop_ends(backend, is_down, url, cache):
    table, failed = Table(), []
    table.is_down = is_down
    behind = WriteBehind(delay=600, timeout=0.1 if is_down else 120, on_failure=lambda row, _: failed.append(row.key))
    rows = dynacache.connect(url, lazy=True).backed_by(table, write_behind=behind, **PATIENT)
    anyio.run(rows.set, 1, "kept", backend=backend)
    assert (table.rows, failed) == (({}, [1]) if is_down else ({1: "kept"}, []))
    assert cache.get("row:1", level="all") is None


def test_a_queued_row_is_renewed_and_not_refreshed(cache, monkeypatch):
    monkeypatch.setattr(write_behind, "PENDING_TTL_S", 0.3)  # only shortens the pause between renewals
    table = Table()
    options = PATIENT | {"ttl": 0.001, "stale_while_revalidate": 600}
    with cache.backed_by(table, write_behind=WriteBehind(delay=600, timeout=120), **options) as rows:
        rows.set(1, "new")
        monkeypatch.setattr(backed_cache, "PENDING_TTL_S", 600)
        for _ in range(3):
            time.sleep(0.01)
            assert cache.backed_by(table, **options).get(1) == "new"
        until(lambda: cache.ttl("row:1") > 60, 30, "the entry is renewed")
        assert (rows.get(1), rows.pending, table.loads) == ("new", 1, 0)


def test_a_queue_does_not_hide_a_later_write(cache, database):
    store = database[0]()
    with cache.backed_by(store, write_behind=WriteBehind(delay=600, timeout=120), **PATIENT) as rows:
        rows.set(1, "earlier")
        cache.backed_by(store, **PATIENT).set(1, "later")
        assert rows.get(1) == "later"


def test_a_row_that_the_cache_refuses_is_written_at_once(cache):
    cache.configure({"eviction": "noeviction", "memory_share": 0.0001}, level="all")
    table, large = Table(), "x" * 2_000_000

    def is_refused():
        cache.delete("row:1", level="all")  # replacing it would need no more room
        try:
            cache.set("row:1", large)
        except dynacache.OutOfMemory:
            return True
        except ReplicasFull:  # the other replicas applied the limit first
            pass
        return False

    until(is_refused, 60, "the key's coordinator applies the limit")
    table.rows[1] = "old"
    other = cache.backed_by(table, **PATIENT)
    assert other.get(1) == "old"
    with cache.backed_by(table, write_behind=WriteBehind(delay=600, timeout=120), **PATIENT) as rows:
        rows.set(1, large)
        assert (rows.pending, other.get(1) == large) == (0, True)


def test_a_miss_is_confirmed_because_a_queued_row_may_be_on_other_replicas(cache, monkeypatch):
    sent, run = [], cache.run
    monkeypatch.setattr(cache, "run", lambda calls: (sent.extend(call.message for call in calls), run(calls)))
    cache.backed_by(Table(), **PATIENT).get(1)
    cache.get_or_load("other", lambda: 1, ttl=None, timeout=60)
    assert [bool(message[5] & FLAG_MAY_MISS) for message in sent if message[0] == GET] == [False, True]


def test_a_row_has_only_one_key(cache, database):
    store, execute = database
    execute("CREATE TABLE users (id INTEGER PRIMARY KEY, role TEXT)")
    rows = cache.backed_by(store("users", key="id", columns=["role"]), **PATIENT)
    rows.set("7", {"role": "admin"})
    with pytest.raises(dynacache.InvalidRequest, match="key '7'"):
        rows.get("07")
    for key, value in (("07", None), ("07", {"role": "guest"}), ("08", {"role": "guest"})):
        with pytest.raises(RowRefused, match="spells"):
            rows.set(key, value)
    assert execute("SELECT * FROM users") == [(7, "admin")]


@pytest.mark.parametrize("before", ["queued", "missing"])
@pytest.mark.parametrize("by", ["the same queue", "another queue"])
@pytest.mark.parametrize("kind", [GET, DELETE])
def test_a_write_during_the_removal_of_the_previous_one_stays_visible(kind, by, before, cache, monkeypatch):
    table, behind, run, has_written = Table(), WriteBehind(delay=600, timeout=120), cache.run, threading.Event()
    rows = cache.backed_by(table, write_behind=behind, **PATIENT)
    writer = rows if by == "the same queue" else cache.backed_by(table, write_behind=behind, **PATIENT)
    seen = []

    def interrupted(calls):
        if calls[0].message[0] == kind and table.batches == [1] and not has_written.is_set():
            has_written.set()
            writer.set(1, "new")
        run(calls)

    def write(changes):
        seen.append(cache.get("row:1", level="quorum"))  # the database has only the old row so far
        Table.write(table, changes)

    monkeypatch.setattr(cache, "run", interrupted)
    rows.set(1, "old")
    if before == "missing":
        cache.delete("row:1")
    table.write = write
    rows.flush()
    writer.flush()
    assert (seen[1:], table.rows, cache.get("row:1", level="quorum")) == (["new"], {1: "new"}, None)


@pytest.mark.parametrize("fills", ["during", "after"])
def test_a_load_from_before_a_queued_write_does_not_outlive_it(fills, cache, monkeypatch):
    table, run, late = Table(), cache.run, []

    def interrupted(calls):
        if calls[0].message[0] == DELETE and late and fills == "during":
            assert cache.set("row:1", "old", fill=late.pop())
        run(calls)

    monkeypatch.setattr(cache, "run", interrupted)
    with cache.backed_by(table, write_behind=WriteBehind(delay=600, timeout=120), **PATIENT) as rows:
        rows.set(1, "new")
        cache.delete("row:1")
        late.append(cache.fetch("row:1").fill)
    assert len(late) == (fills == "after")
    assert not any(cache.set("row:1", "old", fill=token) for token in late)
    assert rows.get(1) == "new"


@pytest.mark.parametrize("bad", [{0}, {19}, {0, 1, 7}])
def test_a_row_with_an_unknown_error_stays_queued_and_holds_up_no_other(bad, cache):
    table, faulty = Table(), set(bad)

    def write(changes):
        if any(change.key in faulty for change in changes):
            raise ArithmeticError
        table.write(changes)

    store = types.SimpleNamespace(load=table.load, write=write)
    with cache.backed_by(store, write_behind=WriteBehind(batch_size=20, delay=600, timeout=120), **PATIENT) as rows:
        for number in range(20):
            rows.set(number, "row")
        until(lambda: rows.pending == len(bad), 60, "the other rows are written")
        assert table.rows.keys() == set(range(20)) - bad
        faulty.clear()
    assert len(table.rows) == 20


def changes_of(rows):
    return [Change(key, row, time.time_ns()) for key, row in rows.items()]


EXACT = {
    "jsonb": ["[]", '"123"', '["a", "b"]', '[{"a": 1}]', '{"a": []}', "1", "true", '""'],
    "json": ["[]", '"a"', '{"b": 1, "a": 2}'],
    "jsonb[]": ['{"[]","{}",1,NULL}', "{}"],
    "text[]": ["{}", '{a,NULL,"b c"}', "{{a},{b}}"],
    "document": ["[]"],
    "numeric": ["1.10", "NaN"],
    "real": ["0.1", "NaN"],
    "timestamptz": ["2020-01-01 01:02:03.000004+05"],
    "bytea": ["\\x00ff"],
}
BEYOND_PYTHON = {
    "jsonb": ["null", "0.12345678901234567890123"],
    "json": ['{"a" : 1, "a" : 2}'],
    "interval": ["1 year 1 mon"],
    "int[]": ["[0:1]={1,2}"],
}


@pytest.mark.slow
def test_every_loaded_row_is_written_back_unchanged(postgres):
    postgres.execute("CREATE DOMAIN document AS jsonb")
    for number, (kind, texts) in enumerate(itertools.chain(EXACT.items(), BEYOND_PYTHON.items())):
        table, keys = f"kinds{number}", range(1, len(texts) + 2)
        postgres.execute(f"CREATE TABLE {table} (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v {kind}, n int)")
        for text in [*texts, None]:
            postgres.execute(f"INSERT INTO {table} (v) VALUES (%s)", text)
        shown = f"SELECT v::text FROM {table} ORDER BY id"
        before = postgres.execute(shown)
        with PostgresStore(postgres.url, table, key="id", columns=["v", "n"]) as store:
            rows = {key: store.load(key) | {"n": 1} for key in keys}
            store.write(changes_of(rows))
            assert (postgres.execute(shown), store.load(1)["n"]) == (before, 1)
            if number < len(EXACT):
                for others in (dict.fromkeys(keys), {key: {"v": None, "n": 2} for key in keys}):
                    store.write(changes_of(others))
                    store.write(changes_of(rows))
                    assert postgres.execute(shown) == before


def test_generated_columns_unreadable_values_and_keys_of_another_type(database):
    store, execute = database
    execute("CREATE TABLE sums (id TEXT PRIMARY KEY, n INTEGER, twice INTEGER GENERATED ALWAYS AS (2 * n) STORED)")
    execute("INSERT INTO sums (id, n) VALUES ('7', 1)")
    sums = store("sums", key="id", columns=["n", "twice"])
    sums.write(changes_of({7: sums.load(7) | {"n": 2}}))
    assert (sums.load(7), sums.load(uuid.uuid4())) == ({"n": 2, "twice": 4}, None)
    unreadable = "CAST(x'ff' AS TEXT)" if isinstance(sums, SQLiteStore) else "'infinity'"
    execute("CREATE TABLE days (id INTEGER PRIMARY KEY, day DATE)")
    execute(f"INSERT INTO days VALUES (1, NULL), (2, {unreadable})")
    days = store("days", key="id", columns=["day"])
    days.write(changes_of({1: {"day": "2020-01-01"}, 2: {"day": None}}))
    assert (str(days.load(1)["day"]), days.load(2), days.load(2**40)) == ("2020-01-01", {"day": None}, None)


@pytest.mark.slow
def test_only_an_error_about_a_row_is_a_refusal(postgres):
    postgres.execute(
        "CREATE ROLE web LOGIN; CREATE SEQUENCE few MAXVALUE 2;"
        "CREATE TABLE secured (id int PRIMARY KEY, v jsonb, n int DEFAULT nextval('few'));"
        "GRANT ALL ON secured, few TO web; GRANT USAGE ON SCHEMA public TO web;"
        "ALTER TABLE secured ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON secured USING (id < 10)"
    )
    cycle = []
    cycle.append(cycle)
    with PostgresStore(
        postgres.url.replace("test@", "web@"), "secured", key="id", columns=["v"], ordered=False
    ) as store:
        for key, value in [(10, 1), ("a", 1), (uuid.uuid4(), 1), (1, {1}), (1, cycle), (1, "\0"), (1, float("nan"))]:
            with pytest.raises(RowRefused):
                store.write(changes_of({key: {"v": value}}))
        postgres.execute("SELECT setval('few', 2)")
        with pytest.raises(psycopg.errors.SequenceGeneratorLimitExceeded):
            store.write(changes_of({1: {"v": 1}}))
        postgres.execute("REVOKE INSERT ON secured FROM web")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            store.write(changes_of({1: {"v": 1}}))


FORK = """
import os, sqlite3, sys, threading, time
from dynacache import Change
from dynacache.contrib.postgres import PostgresStore
from dynacache.contrib.sqlite import SQLiteStore

def descriptors():
    links = [f"/proc/self/fd/{name}" for name in os.listdir("/proc/self/fd") if int(name) > 2]
    return [link for link in map(os.path.realpath, links) if "socket:" in link or "app.db" in link]

class Slow(dict):
    def keys(self):
        writing.set()
        time.sleep(0.1)
        return super().keys()

store = (PostgresStore if "://" in sys.argv[1] else SQLiteStore)(sys.argv[1], "forked", key="id", columns=["n"])
writing = threading.Event()
thread = threading.Thread(target=store.write, args=([Change(0, Slow(n=0), 1)],))
thread.start()
writing.wait()
store.load(0)
wakes, wake = os.pipe()
if not (child := os.fork()):
    print(descriptors(), flush=True)
    store.write([Change(1, {"n": 1}, 1)])
    os.read(wakes, 1)
    store.write([Change(2, {"n": 2}, 1)])
    os._exit(0)
thread.join()
while not store.load(1):
    time.sleep(0.01)
store.close()
os.write(wake, b".")
os.waitpid(child, 0)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.parametrize("kind", ["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def test_no_connection_crosses_a_fork(kind, request, tmp_path):
    def execute(statement):
        with contextlib.closing(sqlite3.connect(place, isolation_level=None)) as connection:
            return connection.execute(statement).fetchall()

    if kind == "postgres":
        server = request.getfixturevalue("postgres")
        place, execute = server.url, server.execute
    else:
        place = tmp_path / "app.db"
        execute("PRAGMA journal_mode = WAL")
    execute("CREATE TABLE forked (id INTEGER PRIMARY KEY, n INTEGER)")
    output = subprocess.check_output([sys.executable, "-c", FORK, place], cwd=ROOT, text=True, timeout=120)
    assert (output, execute("SELECT n FROM forked ORDER BY id")) == ("[]\n", [(0,), (1,), (2,)])


@pytest.mark.parametrize("behind", [None, WriteBehind(delay=600)], ids=["through", "behind"])
def test_a_row_that_cannot_be_cached_is_written_and_read(cache, behind):
    table = Table()
    with cache.backed_by(table, write_behind=behind, **PATIENT) as rows:
        rows.set(1, "old")
        rows.set(1, range(3))
        assert (table.rows, rows.get(1), cache.exists("row:1")) == ({1: range(3)}, range(3), False)
        assert rows.statistics().uncacheable == 2
    with (
        cache.backed_by(table, write_behind=behind, strict=True, **PATIENT) as rows,
        pytest.raises(dynacache.InvalidRequest, match="range"),
    ):
        rows.set(2, range(3))
    assert 2 not in table.rows

"""Processes that use cached functions inside PostgreSQL transactions lose no commit, and leave no wrong result."""

import collections
import contextlib
import itertools
import json
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.processes.nodes import ROOT, until
from tests.processes.postgres import running_postgres
from tests.processes.urls import url_of

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.xdist_group("patterns")]
at_each_level = pytest.mark.parametrize("isolation", ["READ COMMITTED", "REPEATABLE READ"])
on_django = pytest.mark.parametrize("apps", ["Django"], indirect=True)
NUMBERS = itertools.count(1)


class Remote:
    """Calls the methods of a `transactional.Application` in another process."""

    def __init__(self, process):
        self._process = process

    def __getattr__(self, name):
        return partial(self._call, name)

    def _call(self, *command):
        print(json.dumps(command), file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        assert answer, "the application has exited"
        return json.loads(answer)

    @contextlib.contextmanager
    def transaction(self, isolation="READ COMMITTED"):
        self.begin(isolation)
        yield
        self.commit()


@pytest.fixture(scope="module")
def postgres(postgres_programs):
    with running_postgres(postgres_programs) as server:
        server.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int); CREATE TABLE orders (id int)")
        server.execute("CREATE TABLE visits (id int)")
        server.execute("INSERT INTO accounts SELECT generate_series(1, 5000), 0")
        yield server


@pytest.fixture(scope="module", params=["Django", "SqlAlchemy", "AsyncSqlAlchemy"])
def apps(request, postgres, servers):
    # A read at level one may miss a delete that a quorum has acknowledged, which is not what is tested here.
    url = f"{url_of(servers)}/{uuid.uuid4().hex}?timeout=60s&read_level=quorum"
    command = [sys.executable, "-m", "tests.processes.transactional", request.param, postgres.url, url]
    with contextlib.ExitStack() as stack:
        remotes = []
        for _ in range(3):
            process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            remotes.append(Remote(process))
        yield remotes


def cached_balance(app, number):
    with app.transaction():
        return app.cached(number)


def fill(app, number, isolation):
    """Read in undisturbed transactions until one is a hit."""

    def is_hit():
        with app.transaction(isolation):
            app.read(number)
            return app.is_hit(number)

    until(is_hit, 60, "a read-only transaction stores its result")


def order_with_a_slow_query(postgres, writer, reader, isolation, number):
    with reader.transaction(isolation):
        assert not reader.times_out(number, False)
    with writer.transaction(isolation):
        writer.order(number)
        until(lambda: writer.times_out(number, True), 60, "the offer expires")
    return postgres.execute("SELECT id FROM orders WHERE id = %s", number) == [(number,)]


def refill_before_the_commit(postgres, writer, reader, isolation, number, how):
    with writer.transaction(isolation):
        writer.deposit(number, 1)
        writer.invalidate(number, how)
        fill(reader, number, isolation)
        own = writer.cached(number)
    return [own, cached_balance(reader, number)] == [1, 1]


def read_and_roll_back(postgres, writer, reader, isolation, number):
    writer.begin(isolation)
    writer.deposit(number, 1)
    assert writer.cached(number) == 1
    writer.rollback()
    return cached_balance(reader, number) == 0


def refill_from_an_earlier_read(postgres, writer, reader, isolation, number, how):
    with reader.transaction(isolation):
        reader.read(number)
        with writer.transaction(isolation):
            writer.deposit(number, 1)
        writer.invalidate(number, how)
        assert reader.cached(number) == 0
    return cached_balance(writer, number) == 1


def write_first(postgres, writer, reader, isolation, number):
    fill(reader, next(NUMBERS), isolation)  # no recent invalidation is in the way
    with writer.transaction(isolation):
        writer.deposit(number, 1)
        assert [writer.cached(number), reader.stored(number)] == [1, -1]
    return reader.stored(number) == 1


def read_in_a_savepoint(postgres, writer, reader, isolation, number):
    with writer.transaction(isolation):
        writer.preview(number)
    return cached_balance(reader, number) == 0


def read_between_writes(postgres, writer, reader, isolation, number):
    with writer.transaction(isolation):
        writer.deposit(number, 1)
        writer.cached(number)
        writer.deposit(number, 1)
    return cached_balance(reader, number) == 2


def hold_an_earlier_read(postgres, writer, reader, isolation, number, how):
    with reader.transaction(isolation):
        reader.visit()
        reader.read(number)
        with writer.transaction(isolation):
            writer.deposit(number, 1)
            writer.invalidate(number, how)
        assert reader.cached(number) == 0
    return cached_balance(writer, number) == 1


WAYS = ["key", "tag", "all"]
RACES = {
    "savepoint": [order_with_a_slow_query],
    "repeat": [partial(refill_before_the_commit, how=how) for how in WAYS],
    "bypass": [partial(refill_before_the_commit, how=how) for how in WAYS],
    "withhold": [read_and_roll_back],
    "hold": [write_first],
    "drop": [read_in_a_savepoint, read_between_writes],
    "backdate": [
        partial(race, how=how) for race in (refill_from_an_earlier_read, hold_an_earlier_read) for how in WAYS
    ],
}


@at_each_level
@pytest.mark.parametrize("rule", RACES)
def test_each_race_ends_well_only_with_its_rule(postgres, apps, isolation, rule):
    writer, reader, _ = apps

    def ends_well(race, without):
        writer.turn_off(without)
        reader.turn_off(without)
        return race(postgres, writer, reader, isolation, next(NUMBERS))

    for race in RACES[rule]:
        # Just after the previous race's invalidation, the rule for earlier reads can refuse a wrong result too.
        until(lambda race=race: not ends_well(race, rule), 60, "the race ends badly without the rule")
        assert ends_well(race, None)


@at_each_level
def test_every_confirmed_row_is_saved_and_every_result_equals_its_row(postgres, apps, isolation):
    numbers = [next(NUMBERS) for _ in range(6)]
    seeds = [1000 * next(NUMBERS) for _ in apps]
    with ThreadPoolExecutor(len(apps)) as threads:
        results = threads.map(lambda app, seed: app.race(seed, isolation, numbers), apps, seeds)
        confirmed = dict(itertools.chain(*results))
    deposits = collections.Counter(confirmed.values())
    balances = dict(postgres.execute("SELECT id, balance FROM accounts WHERE id = ANY(%s)", numbers))
    assert confirmed
    assert sorted(postgres.execute("SELECT id FROM orders WHERE id >= %s", seeds[0])) == sorted(zip(confirmed))
    assert balances == {number: deposits[number] for number in numbers}
    assert balances == {number: cached_balance(apps[0], number) for number in numbers}


def test_a_commit_that_postgresql_turns_into_a_rollback_stores_nothing(apps):
    writer, reader, _ = apps
    number = next(NUMBERS)
    with writer.transaction():
        writer.deposit(number, 1)
        writer.read(number)
        writer.fail_unnoticed()
        assert writer.cached(number) == 1
    assert cached_balance(reader, number) == 0


@pytest.mark.parametrize("how", WAYS)
def test_a_later_set_outlives_the_repeat(apps, how):
    writer, reader, _ = apps
    number = next(NUMBERS)
    with writer.transaction():
        writer.deposit(number, 1)
        writer.invalidate(number, how)
        writer.store(number, 1)
    assert reader.stored(number) == 1


@on_django
def test_the_django_backend_repeats_a_delete(apps):
    writer, reader, _ = apps
    number = next(NUMBERS)
    with writer.transaction():
        writer.deposit(number, 1)
        writer.call_backend("delete", f"balance:{number}")
        reader.call_backend("set", f"balance:{number}", 0)
        assert writer.get_or_set(number) == 1
    assert reader.call_backend("get", f"balance:{number}") is None


@on_django
def test_the_django_backend_spares_a_later_set_and_the_next_holder_of_a_lock(apps):
    first, second, _ = apps
    with first.transaction():
        first.call_backend("delete", "state")
        first.call_backend("set", "state", "new")
        assert first.call_backend("add", "lock", "first")
        first.call_backend("delete", "lock")
        assert second.call_backend("add", "lock", "second")
    assert second.call_backend("get_many", ["state", "lock"]) == {"state": "new", "lock": "second"}


@on_django
def test_an_invalidation_outlives_a_savepoint(apps):
    writer, reader, _ = apps
    number = next(NUMBERS)
    with writer.transaction():
        writer.deposit(number, 1)
        writer.invalidate_in_failed_savepoint(number)
        fill(reader, number, "READ COMMITTED")
    assert cached_balance(reader, number) == 1


@on_django
def test_a_transaction_without_an_atomic_block(postgres, apps):
    writer, reader, _ = apps
    number = next(NUMBERS)
    assert not writer.times_out(number, False)
    writer.set_autocommit(False)
    writer.deposit(number, 1)
    writer.invalidate(number, "key")
    until(lambda: writer.times_out(number, True), 60, "the offer expires")
    fill(reader, number, "READ COMMITTED")
    writer.set_autocommit(True)
    assert cached_balance(reader, number) == 1


@on_django
def test_async_code_does_not_hide_a_failure_of_the_waiting_threads_transaction(apps):
    app, *_ = apps
    app.begin("READ COMMITTED")
    assert app.time_out_in_async_code(next(NUMBERS)) == "OperationalError"
    app.rollback()


@on_django
def test_a_test_case_caches_as_if_it_had_no_transaction(apps):
    *_, app = apps
    assert app.caches_in_a_test_case(next(NUMBERS))


@on_django
def test_the_django_backend_keeps_no_value_that_was_rolled_back(apps):
    writer, reader, _ = apps
    writer.begin("READ COMMITTED")
    writer.deposit(next(NUMBERS), 1)
    assert writer.call_backend("get_or_set", "plain", "undone") == "undone"
    writer.call_backend("delete", "replaced")
    writer.call_backend("set", "replaced", "undone")
    writer.rollback()
    with writer.transaction():
        writer.call_backend("delete", "nested")
        writer.set_in_failed_savepoint("nested", "undone")
    assert reader.call_backend("get_many", ["plain", "replaced", "nested"]) == {}


@pytest.mark.parametrize("apps", ["AsyncSqlAlchemy"], indirect=True)
def test_the_first_statement_may_run_in_a_child_task(apps):
    writer, reader, _ = apps
    number = next(NUMBERS)
    writer.deposit_in_child_task(number)
    writer.invalidate(number, "key")
    fill(reader, number, "READ COMMITTED")
    writer.commit()
    assert cached_balance(reader, number) == 1

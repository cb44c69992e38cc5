"""An application process for `test_transactions`: `python -m tests.processes.transactional FRAMEWORK DATABASE CACHE`.

It reads one JSON command per line, calls that method, and prints the result. The test thereby orders the steps of
several processes. `Application.race` runs without such control.
"""

import asyncio
import contextlib
import json
import logging
import random
import sys
from urllib.parse import urlparse

import pytest

import dynacache
from dynacache.caching.io.runtime import RealRuntime
from dynacache.caching.loading import load
from dynacache.caching.transactions import enclosing, held, repeats

PATIENT = {"timeout": 60, "lease": 60}
TIME_OUT = ["SELECT set_config('statement_timeout', '20', true)", "SELECT pg_sleep(60)"]
RULES = {
    "savepoint": (RealRuntime, "protected", lambda self, steps, *_: steps),
    "repeat": (repeats, "settle", lambda *_: ()),
    "bypass": (load.Load, "is_bypassed", False),
    "withhold": (enclosing.Enclosing, "has_written", property(lambda self: False, lambda self, value: None)),
    "hold": (enclosing.Enclosing, "hold", lambda *_: None),
    "drop": (held.HeldResults, "drop_all", lambda *_: None),
    "backdate": (load.Load, "_backdate", lambda self: True),
}


class Application:
    """Has at most one transaction. Accounts are cached for long, and offers expire at once but remain as fallbacks."""

    is_slow = False
    patches = pytest.MonkeyPatch()

    def define(self, cache, balance, offer):
        self.cache = cache
        self.balance = cache.cached(ttl="1h", ignore=["db", "self"], tags=["account:{number}"], **PATIENT)(balance)
        self.offer = cache.cached(ttl=0.001, stale_if_error="1h", ignore=["db", "self"], **PATIENT)(offer)

    def wait(self, result):
        return result

    def turn_off(self, rule):
        self.patches.undo()
        if rule:
            self.patches.setattr(*RULES[rule])

    def cached(self, number):
        return self.wait(self.balance(number, self.db))

    def is_hit(self, number):
        hits = self.balance.statistics().hits
        self.cached(number)
        return self.balance.statistics().hits > hits

    def invalidate(self, number, how):
        if how == "key":
            self.wait(self.balance.invalidate(number))
        elif how == "tag":
            self.wait(self.cache.invalidate_tag(f"account:{number}"))
        else:
            self.wait(self.balance.invalidate_all())

    def times_out(self, number, is_slow):
        """Ask for an offer. Return whether its query timed out, and an old result hid that."""
        self.is_slow = is_slow
        errors = self.offer.statistics().load_errors
        assert self.wait(self.offer(number, self.db)) == "offer"
        return self.offer.statistics().load_errors > errors

    def race(self, seed, isolation, numbers):
        """Run random transactions, and return the orders that were confirmed, as [id, account]."""
        chance = random.Random(seed)
        confirmed = []
        for order in range(seed, seed + 36):
            number = chance.choice(numbers)
            kind = chance.choice(["commit", "time out", "roll back", "read", "write first", "savepoint"])
            if kind == "time out":
                self.begin(isolation)
                self.times_out(order, False)
                self.commit()
            self.begin(isolation)
            self.read(number)
            assert self.stored(number) < 1000, "a balance that was rolled back is cached"
            if kind == "read":
                self.cached(number)
                self.commit()
            elif kind in ("write first", "savepoint"):
                self.visit()
                if kind == "savepoint":
                    self.preview(number)
                self.cached(chance.choice(numbers))
                self.commit()
            elif not self.try_deposit(number, 1000 if kind == "roll back" else 1) or kind == "roll back":
                self.rollback()
            else:
                self.order(order)
                self.invalidate(number, chance.choice(["key", "tag"]))
                if kind == "time out":
                    self.times_out(order, True)
                assert self.cached(number) == self.read(number)
                self.commit()
                confirmed.append([order, number])
        return confirmed

    def stored(self, number):
        return self.wait(self.cache.get(self.balance.key(number), -1))

    def store(self, number, balance):
        self.wait(self.cache.set(self.balance.key(number), balance, tags=[f"account:{number}"]))

    def visit(self):
        self.send("INSERT INTO visits DEFAULT VALUES")

    def fail_unnoticed(self):
        with pytest.raises(Exception, match="division by zero"):
            self.send("SELECT 1 / 0")

    def try_deposit(self, number, amount):
        try:
            self.deposit(number, amount)
        except Exception as error:
            if "could not serialize" not in str(error):
                raise
            return False
        if amount > 1:
            self.cached(number)
        return True


class Django(Application):
    db = None

    def __init__(self, database, url):
        import django
        from django.conf import settings

        place = urlparse(database)
        default = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": place.username}
        settings.configure(
            DATABASES={"default": default | {"HOST": place.hostname, "PORT": place.port}},
            CACHES={"default": {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": url}},
            INSTALLED_APPS=["dynacache.contrib.django.Transactions"],
        )
        django.setup()
        from django.core.cache import cache
        from django.db import connection, transaction

        self.backend = cache
        self.connection = connection
        self.transaction = transaction

        def balance(number, db):
            return self.rows[number] if number in self.rows else self.read(number)

        def offer(number, db):
            for statement in TIME_OUT if self.is_slow else ():
                self.execute(statement)
            return "offer"

        self.define(cache.client, balance, offer)

    def execute(self, statement):
        with self.connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def begin(self, isolation):
        self.rows = {}  # what the request has already read, as in `request.user`
        self.connection.ensure_connection()
        self.connection.connection.execute(f"SET default_transaction_isolation = '{isolation}'")
        self.block = self.transaction.atomic()
        self.block.__enter__()

    def read(self, number):
        self.rows[number] = self.execute(f"SELECT balance FROM accounts WHERE id = {number}")
        return self.rows[number]

    def deposit(self, number, amount):
        self.execute(f"UPDATE accounts SET balance = balance + {amount} WHERE id = {number}")
        self.rows.pop(number, None)

    def order(self, number):
        self.execute(f"INSERT INTO orders VALUES ({number})")

    def commit(self):
        self.block.__exit__(None, None, None)

    def rollback(self):
        self.transaction.set_rollback(True)
        self.block.__exit__(None, None, None)

    send = execute

    def preview(self, number):
        with self.transaction.atomic():
            self.try_deposit(number, 1000)
            self.transaction.set_rollback(True)
        self.rows = {}

    def get_or_set(self, number):
        return self.backend.get_or_set(f"balance:{number}", lambda: self.read(number))

    def call_backend(self, name, *arguments):
        return getattr(self.backend, name)(*arguments)

    def invalidate_in_failed_savepoint(self, number):
        with contextlib.suppress(KeyError), self.transaction.atomic():
            self.invalidate(number, "key")
            raise KeyError

    def set_in_failed_savepoint(self, key, value):
        with contextlib.suppress(KeyError), self.transaction.atomic():
            self.backend.set(key, value)
            raise KeyError

    def set_autocommit(self, is_on):
        """Without autocommit, there is no atomic block. Turning it on again commits."""
        self.rows = {}
        self.transaction.commit()
        self.transaction.set_autocommit(is_on)

    def caches_in_a_test_case(self, number):
        """Return whether a result is stored after a write, within the transaction of a TestCase."""
        import unittest

        from django.test import TestCase

        outcomes = []

        class Case(TestCase):
            def runTest(_):
                self.rows = {}
                self.deposit(number, 1)
                self.cached(number)
                outcomes.append(self.is_hit(number))

        unittest.TestSuite([Case()]).debug()
        return outcomes == [True]

    def time_out_in_async_code(self, number):
        """Return the name of the error that reaches the caller."""
        from asgiref.sync import async_to_sync, sync_to_async

        @self.cache.cached(ttl=0.001, stale_if_error="1h", key=f"async:{number}", **PATIENT)
        async def offer():
            return await sync_to_async(self.offer.__wrapped__)(number, None)

        self.is_slow = False
        async_to_sync(offer)()
        self.is_slow = True
        try:
            while True:
                async_to_sync(offer)()
                assert not offer.statistics().load_errors, "the error was hidden"
        except self.transaction.DatabaseError as error:
            return type(error).__name__


class SqlAlchemy(Application):
    def __init__(self, database, url):
        import sqlalchemy
        from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

        from dynacache.contrib.sqlalchemy import track_transactions

        track_transactions()

        class Base(DeclarativeBase):
            pass

        class Account(Base):
            __tablename__ = "accounts"
            id: Mapped[int] = mapped_column(primary_key=True)
            balance: Mapped[int]

        class Order(Base):
            __tablename__ = "orders"
            id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)

        self.text = sqlalchemy.text
        self.Account = Account
        self.Order = Order
        self.connect(database, url)

    def connect(self, database, url):
        from sqlalchemy import create_engine
        from sqlalchemy.orm import Session

        self.engine = create_engine(database.replace("postgresql", "postgresql+psycopg"))
        self.Session = Session

        def balance(number, db):
            return db.get(self.Account, number).balance

        def offer(number, db):
            db.get(self.Order, 0)  # flushes, which plain SQL does not before SQLAlchemy 2.1
            for statement in TIME_OUT if self.is_slow else ():
                db.execute(self.text(statement))
            return "offer"

        self.define(dynacache.Client(url), balance, offer)

    def begin(self, isolation):
        self.rows = []  # keeps them in the session's identity map
        self.db = self.Session(self.engine.execution_options(isolation_level=isolation))

    def read(self, number):
        self.rows.append(self.wait(self.db.get(self.Account, number)))
        return self.rows[-1].balance

    def deposit(self, number, amount):
        self.rows.append(self.wait(self.db.get(self.Account, number, with_for_update=True, populate_existing=True)))
        self.rows[-1].balance += amount
        self.wait(self.db.flush())

    def order(self, number):
        self.db.add(self.Order(id=number))

    def send(self, statement):
        self.wait(self.db.execute(self.text(statement)))

    def preview(self, number):
        nested = self.begin_nested()
        self.try_deposit(number, 1000)
        self.wait(nested.rollback())

    def begin_nested(self):
        return self.db.begin_nested()

    def commit(self):
        self.wait(self.db.commit())
        self.wait(self.db.close())

    def rollback(self):
        self.wait(self.db.close())


class AsyncSqlAlchemy(SqlAlchemy):
    def connect(self, database, url):
        from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

        self.wait = asyncio.Runner().run
        self.engine = create_async_engine(database.replace("postgresql", "postgresql+asyncpg"))
        self.Session = AsyncSession

        async def balance(number, db):
            return (await db.get(self.Account, number)).balance

        async def offer(number, db):
            await db.get(self.Order, 0)
            for statement in TIME_OUT if self.is_slow else ():
                await db.execute(self.text(statement))
            return "offer"

        self.define(dynacache.connect(url, lazy=True), balance, offer)

    def begin_nested(self):
        return self.wait(self.db.begin_nested().start())

    def deposit_in_child_task(self, number):
        statement = self.text(f"UPDATE accounts SET balance = 1 WHERE id = {number}")

        async def in_the_task():
            self.db = self.Session(self.engine)
            await asyncio.create_task(self.db.execute(statement))

        self.wait(in_the_task())

    def invalidate(self, number, how):
        async def in_the_task():  # a call is built in the context that makes it
            if how == "tag":
                await self.cache.invalidate_tag(f"account:{number}")
            else:
                await (self.balance.invalidate(number) if how == "key" else self.balance.invalidate_all())

        self.wait(in_the_task())


if __name__ == "__main__":
    logging.getLogger("dynacache").setLevel(logging.ERROR)
    _, framework, *places = sys.argv
    application = globals()[framework](*places)
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        print(json.dumps(getattr(application, name)(*arguments)), flush=True)  # noqa: T201

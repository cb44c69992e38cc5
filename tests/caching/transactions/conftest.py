"""SQLite with transaction tracking, and an in-process node."""

import contextlib
import uuid

import pytest
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

import dynacache
from dynacache import testing
from dynacache.client.io import hooks
from dynacache.common.wire.requests import REQUESTS
from tests.caching.transactions.application import (
    OPTIONS,
    URL,
    Base,
    User,
    elsewhere,
    load_role,
    tracked,
)


@pytest.fixture
def engine(tmp_path, caplog):
    made = create_engine(f"sqlite:///{tmp_path}/users.db")
    Base.metadata.create_all(made)
    with Session(made) as db:
        db.add_all(User(id=number, role="admin") for number in range(10))
        db.commit()
    with tracked():
        yield made
    made.dispose()
    assert not [each for each in caplog.get_records("call") if "could not follow" in each.message]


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


@pytest.fixture
def sent(cache, monkeypatch):
    """Records the calls of each round trip. ``sent.before(calls)`` runs ahead of each, as another request."""

    class Sent(list):
        def before(self, calls):
            pass

    @contextlib.contextmanager
    def observer(calls):
        rounds.append([REQUESTS[call.message[0]].name for call in calls])
        with monkeypatch.context() as patch:
            patch.setattr(hooks, "observer", None)
            elsewhere(rounds.before, calls)
        yield

    rounds = Sent()
    monkeypatch.setattr(hooks, "observer", observer)
    return rounds

"""Django's ``get_or_set`` does no needless work, and a write during its load still wins."""

import contextlib
import functools
import inspect
import uuid

import pytest

from dynacache.caching.loading.policy import Policy
from dynacache.client.io import hooks
from dynacache.common.wire.messages import GET, SET
from dynacache.contrib.django import DynacacheCache


@pytest.fixture
def cache(request):
    url = f"memory://django-get-or-set/{uuid.uuid4().hex}?timeout=60s"
    backend = DynacacheCache(url, {"OPTIONS": getattr(request, "param", {})})
    with backend.client:
        yield backend


@pytest.fixture
def sent(cache, monkeypatch):
    """The kinds of the client's requests."""
    kinds = []

    def observer(calls):
        kinds.extend(each.message[0] for each in calls)
        return contextlib.nullcontext()

    monkeypatch.setattr(hooks, "observer", observer)
    return kinds


class Counted:
    """Counts how often it is unpickled."""

    loads = 0

    def __reduce__(self):
        return unpickle, ()


def unpickle():
    Counted.loads += 1
    return "unpickled"


@pytest.mark.parametrize(
    ("cache", "miss"), [({}, [GET, SET]), ({"read_level": "quorum"}, [GET, SET, GET])], indirect=["cache"]
)
def test_a_stored_value_is_read_back_only_if_other_replicas_would_answer(cache, sent, miss):
    assert cache.get_or_set("k", lambda: [1]) == [1]
    assert sent == miss
    assert cache.get_or_set("k", pytest.fail) == [1]
    assert sent == [*miss, GET]


@pytest.mark.parametrize("written", ["written", None, [1]])
@pytest.mark.parametrize("loaded", ["loaded", None, lambda: "unpicklable"])
@pytest.mark.parametrize("write", ["set", "add"])
def test_a_write_during_the_load_wins(cache, write, loaded, written):
    def load():
        getattr(cache, write)("k", written)
        return loaded

    assert cache.get_or_set("k", load) == cache.get("k", "gone") == written


def test_a_miss_unpickles_once(cache, monkeypatch):
    monkeypatch.setattr(Counted, "loads", 0)
    assert cache.get_or_set("k", Counted) == "unpickled"
    assert Counted.loads == 1


def test_calls_share_their_setup_but_not_their_timeouts(cache, monkeypatch):
    def load(number):
        return cache.get_or_set(number, lambda: number, 1000 * number)

    load(1)
    setups = []
    for owner, name in [(inspect, "signature"), (Policy, "__init__")]:
        monkeypatch.setattr(owner, name, functools.partial(lambda name, *_, **__: setups.append(name), name))
    assert [load(2), load(3), load(2)] == [2, 3, 2]
    assert setups == []
    assert [round(cache.ttl(number), -3) for number in (1, 2, 3)] == [1000, 2000, 3000]


def test_a_value_is_stored_as_set_stores_it(cache):
    cache.get_or_set("loaded", lambda: (1, 2))
    cache.set("set", (1, 2))
    entries = [cache.client.fetch(cache.make_key(key)) for key in ("loaded", "set")]
    assert [(each.value, each.tags) for each in entries] == [((1, 2), ())] * 2

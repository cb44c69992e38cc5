"""Django's ``get_or_set`` and ``aget`` look in the near cache before anything else."""

import asyncio
import uuid

import pytest

from dynacache.contrib import django as backend
from tests.processes.nodes import until


@pytest.fixture
def cache():
    cache = backend.DynacacheCache(f"memory://{uuid.uuid4().hex}?near_cache=3000s&timeout=60s", {})
    with cache.client:
        yield cache


@pytest.mark.parametrize("value", [None, {"id": 7}])
def test_a_hit_needs_no_load_and_no_thread(cache, value, monkeypatch):
    near = cache.client.requests.near

    def is_held():
        return cache.get("k", "absent") == value and near.peek(cache.make_key("k"), "absent") == value

    until(lambda: near.store.heard or cache.get("k"), 60, "the first heartbeat")
    assert asyncio.run(cache.aget("k", "absent")) == "absent"
    assert cache.get_or_set("k", lambda: value) == value
    with near.store.lock:  # the report of that write may still come
        monkeypatch.setattr(near.store, "_invalidate", lambda *_: None)
        monkeypatch.setattr(near.store, "_clear", lambda: None)
    until(is_held, 60, "a hit")
    monkeypatch.setattr(backend, "sync_to_async", None)
    monkeypatch.setattr(backend, "DefaultLoad", None)
    assert cache.get_or_set("k", lambda: "loaded") == value
    assert asyncio.run(cache.aget("k", "absent")) == value

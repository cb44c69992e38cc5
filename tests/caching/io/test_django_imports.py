"""The Django backend never returns the encoding of a value that was imported from a Redis backend."""

import asyncio
import dataclasses
import gzip
import lzma
import pickle
import uuid
import zlib

import pytest

from dynacache import Client, NearCache
from dynacache.contrib.django import DynacacheCache

MENU = pickle.dumps(["tea"])
FORMS = [MENU, b"5", b"-5", zlib.compress(MENU), gzip.compress(MENU, mtime=0), lzma.compress(MENU)]
FORMS += [b"false", b'"tea"', b"\xc2", b""]  # JSON and MessagePack


@dataclasses.dataclass
class Article:
    name: str


@pytest.fixture
def url():
    return f"memory://django-imports/{uuid.uuid4().hex}?timeout=60s"


@pytest.fixture(
    params=[{}, {"near_cache": NearCache(600)}, {"serializer": "json"}, {"serializer": None}],
    ids=["plain", "near", "json", "built-in"],
)
def cache(url, request):
    backend = DynacacheCache(url, {"OPTIONS": request.param})
    yield backend
    backend.client.close()


@pytest.fixture
def importer(url):
    with Client(url) as client:
        yield client


def test_an_imported_value_is_a_miss(cache, importer):
    for number, stored in enumerate(FORMS):
        importer.set(f":1:{number}", stored)
        assert cache.get(number, "miss") == asyncio.run(cache.aget(number, "miss")) == "miss"
        assert cache.get_many([number]) == {}
        assert cache.get_or_set(number, lambda: "loaded") == cache.get(number) == "loaded"


@pytest.mark.parametrize("count", [1, 7, 40])
def test_a_read_of_many_keys_misses_imported_values(cache, importer, count):
    importer.set_many({f":1:{number}": FORMS[number % 4] for number in range(count)})
    for _ in range(2):  # the first read has no topology, and the second may be local
        assert cache.get_many(range(count)) == asyncio.run(cache.aget_many(range(count))) == {}
    cache.set("own", MENU)
    assert cache.get_many(["absent", "own", *range(count)]) == {"own": MENU}
    with pytest.raises(ValueError, match="not found"):
        cache.incr_version(0)


def test_a_plain_default_replaces_an_imported_value(cache, importer):
    for number, stored in enumerate(FORMS):
        importer.set(f":1:{number}", stored)
        assert cache.get_or_set(number, "first", 60) == cache.get_or_set(number, "second") == "first"
        assert 0 < cache.ttl(number) <= 60


def test_has_key_and_add_miss_what_get_misses(cache, importer):
    for number, stored in enumerate(FORMS):
        importer.set(f":1:{number}", stored)
        assert (cache.has_key(number), cache.add(number, "expired", 0)) == (False, True)
        assert (cache.add(number, "first", 60), cache.add(number, "second")) == (True, False)
        assert (cache.has_key(number), cache.get(number)) == (True, "first")
        assert 0 < cache.ttl(number) <= 60


def test_two_adds_over_an_imported_value_have_one_winner(cache, importer, monkeypatch):
    importer.set(":1:lock", MENU)
    fetch = cache.client.fetch

    def fetch_before_a_rival(name):
        found = fetch(name)
        monkeypatch.undo()
        assert cache.add("lock", "rival")
        return found

    monkeypatch.setattr(cache.client, "fetch", fetch_before_a_rival)
    assert (cache.add("lock", "late"), cache.get("lock")) == (False, "rival")


def test_the_applications_own_bytes_are_never_taken_for_one(cache, importer):
    for value in [*FORMS, b"<html>"]:
        cache.set("own", value)
        assert repr(cache.get("own")) == repr(cache.get_or_set("own", lambda: None)) == repr(value)
        assert importer.get(":1:own") == value
        assert (cache.has_key("own"), cache.add("own", "other")) == (True, False)
        assert cache.set_many(dict.fromkeys("ab", value)) == []
        assert cache.get_many("ab") == dict.fromkeys("ab", value)


def test_the_backends_client_still_appends_to_bytes(cache):
    cache.client.set("log", b"ab")
    assert (cache.client.append("log", b"c"), cache.client.range("log", 1, 3)) == (3, b"bc")


def test_an_imported_counter_goes_on(cache, importer):
    importer.set(":1:attempts", b"5", ttl=60)
    assert cache.get_or_set("attempts", 0) == 5
    assert cache.incr("attempts") == cache.get("attempts") == 6
    assert 0 < cache.ttl("attempts") <= 60
    importer.set(":1:requests", b"7", ttl=60)
    assert (cache.add("requests", 0, 600), cache.get("requests"), cache.incr("requests")) == (False, 7, 8)
    assert 0 < cache.ttl("requests") <= 60
    importer.set(":1:menu", MENU)
    with pytest.raises(ValueError, match="not found"):
        cache.incr("menu")


def test_an_imported_session_is_read_only_by_a_site_that_uses_pickle(cache, importer):
    key = "django.contrib.sessions.cacheabc"
    importer.set(f":1:{key}", pickle.dumps({"user": 7}))
    assert cache.get(key) == ({"user": 7} if cache.client.requests.codec.is_pickle else None)
    assert cache.get_many([key]).get(key) == cache.get(key)
    assert cache.has_key(key) is cache.client.requests.codec.is_pickle
    assert cache.get_or_set(key, dict) == ({"user": 7} if cache.client.requests.codec.is_pickle else {})


def test_without_a_serializer_models_and_results_keep_their_types(url):
    cache = DynacacheCache(url, {"OPTIONS": {"serializer": None}})
    with cache.client as client:
        client.set("article", Article("tea"))
        assert client.get("article", type=Article) == Article("tea")
        for number, value in enumerate([MENU, ("tea", 2)]):
            load = client.cached(key=f"result:{number}")(lambda: value)  # noqa: B023
            assert (repr(load()), repr(load()), load.statistics().hits) == (repr(value), repr(value), 1)
            assert cache.get(number) is None
            assert cache.get_or_set(number, MENU) == cache.get(number) == MENU

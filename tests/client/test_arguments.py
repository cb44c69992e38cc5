"""Arguments and results that several operations treat alike."""

from datetime import timedelta

import attrs
import pytest

import dynacache
from dynacache import AsyncClient
from dynacache.client.bulk.multi_key import set_calls
from dynacache.client.serializers import BUILT_IN, codec_of
from dynacache.errors import InvalidRequest, UncertainError
from tests.client.handles.cores import Cores


@pytest.fixture
def cache():
    return Cores()


def test_every_way_to_set_takes_tags(cache):
    def tags_after(call):
        cache.execute(call)
        return cache.execute(requests.fetch(call.key)).tags

    requests = cache.requests
    assert tags_after(requests.add("k", 1, tags=["a"])) == (b"a",)
    assert tags_after(requests.replace("k", 2, tags=["b"])) == (b"b",)
    assert tags_after(requests.get_and_set("k", 3, tags=["c"])) == (b"c",)
    version = cache.execute(requests.fetch("k")).version
    assert tags_after(requests.compare_and_set("k", version, 4, tags=["d"])) == (b"d",)
    calls = set_calls(requests, {"x": 1, "y": 2}, None, None, None, tags=iter(["e"]))
    assert [tags_after(call) for call in calls] == [(b"e",), (b"e",)]


def test_taking_an_undecodable_value_says_that_it_is_gone(cache):
    cache.requests = attrs.evolve(cache.requests, codec=codec_of("pickle"))
    cache.execute(cache.requests.set("k", [1]))
    cache.list("l").push_left([1])
    cache.requests = attrs.evolve(cache.requests, codec=BUILT_IN)
    for take in (lambda: cache.execute(cache.requests.get_and_delete("k")), cache.list("l").pop_left):
        with pytest.raises(UncertainError, match="was applied") as caught:
            take()
        assert caught.value.payload == codec_of("pickle").encode([1])[1]
        assert take() is None


def test_the_error_holds_every_value_that_was_taken():
    values = ["readable", [1], [2]]
    stored = tuple(map(codec_of("pickle").encode_element, values))
    with dynacache.Client("memory://taken", serializer="pickle") as writer, dynacache.Client("memory://taken") as cache:
        writer.list("jobs").push_right(*values)
        with pytest.raises(UncertainError, match="was applied") as popped:
            cache.list("jobs").pop_left_many(3)
        writer.set_many({f"{{k}}{number}": value for number, value in enumerate(values)})
        batch = cache.atomic()
        batch.increment("{k}count")
        for number in range(4):
            batch.get_and_delete(f"{{k}}{number}")
        with pytest.raises(UncertainError, match="was applied") as deleted, batch:
            pass
    assert popped.value.payloads == deleted.value.payloads == stored


def test_configure_converts_durations_and_names_a_bad_setting(cache):
    call = cache.requests.configure({"default_ttl_ms": timedelta(seconds=5)})
    assert call.message[3]["options"] == {"default_ttl_ms": 5000}
    for name, value in (("sliding", timedelta(1)), ("maximum_ttl_ms", 2**70), ("default_ttl_ms", timedelta.resolution)):
        with pytest.raises(InvalidRequest, match=f"^{name}: got"):
            cache.requests.configure({name: value})


@pytest.mark.parametrize("flag", ["false", "true", 1])
def test_flags_must_be_booleans(cache, flag):
    for name in ("lazy", "fail_fast"):
        with pytest.raises(InvalidRequest, match=f"^{name}: got .*, expected True or False"):
            dynacache.connect("127.0.0.1:1", **{name: flag})
    with pytest.raises(InvalidRequest, match=r"^ttl_on_create: got"):
        cache.requests.increment("n", ttl=1, ttl_on_create=flag)


@pytest.mark.parametrize(("args", "options"), [(["a:1"], {}), ([["a:1"]], {"timeout": 1}), ([], {"addresses": "a"})])
def test_calling_the_async_class_with_addresses_names_the_function_to_use(args, options):
    with pytest.raises(TypeError, match=r"dynacache\.connect"):
        AsyncClient(*args, **options)

"""A template's arguments cannot reach the results of a function with a longer template."""

import gc
import uuid

import pytest

from dynacache import Client, InvalidRequest


@pytest.fixture
def url():
    return f"memory://template-collisions/{uuid.uuid4().hex}?timeout=60s"


@pytest.fixture
def cache(url):
    with Client(url) as client:
        yield client


def cached_as(cache, template, **options):
    return cache.cached(key=template, ttl="1h", **options)(lambda a="", b="": template)


@pytest.mark.parametrize("order", [list, reversed])
@pytest.mark.parametrize(
    ("short", "intruding", "long", "own"),
    [
        ("user:{a}", ["7:posts"], "user:{a}:posts", [7]),
        ("user:{a}", ["7:2"], "user:{a}:{b}", [7, 2]),
        ("user:{a}", ["list:2"], "user:list:{a}", [2]),
        ("user:{a}", ["count"], "user:count", []),
        ("{a}:top", ["orders"], "orders:{a}", ["top"]),
        ("{{user}}:{a}", ["7]\n^"], "{{user}}:{a}]{b}^", [7, "\n"]),
    ],
)
def test_a_key_belongs_to_the_longer_template(cache, caplog, short, intruding, long, own, order):
    functions = {template: cached_as(cache, template) for template in order([short, long])}
    assert functions[short].key(*intruding) == functions[long].key(*own)
    for _ in range(2):
        assert [functions[short](*intruding), functions[long](*own), functions[short]("x")] == [short, long, short]
    assert [functions[short].statistics().uncacheable, functions[short].statistics().hits] == [2, 1]
    assert functions[long].statistics().hits == 1
    [warning] = caplog.messages
    assert "its own prefix" in warning
    with pytest.raises(InvalidRequest, match="its own prefix"):
        functions[short].refresh(*intruding)


def test_the_templates_of_other_clients_count_in_the_same_namespace(cache, url):
    with Client(url) as other:
        posts = cached_as(other, "user:{a}:posts")
        assert [posts(7), cached_as(cache, "user:{a}")("7:posts")] == ["user:{a}:posts", "user:{a}"]
        cached_as(cache.namespace(uuid.uuid4().hex), "user:{a}", strict=True)("7:posts")


def test_other_keys_are_cached_as_they_are(cache):
    functions = [cached_as(cache, each, strict=True) for each in ("page:{a}", "page:{b}", "page:{a}:links")]
    functions[0]("https://example.org")
    assert functions[1](b="https://example.org") == cache.get("page:https://example.org") == "page:{a}"


def test_an_invalidation_removes_the_key_anyway(cache):
    user, posts = cached_as(cache, "user:{a}"), cached_as(cache, "user:{a}:posts")
    posts(7)
    user.invalidate("7:posts")
    assert not cache.exists("user:7:posts")


def test_a_template_is_forgotten_with_its_function(cache):
    user = cached_as(cache, "user:{a}", strict=True)
    cached_as(cache, "user:7")
    gc.collect()
    assert user(7) == "user:{a}"

"""A template's arguments cannot reach the results of a function with another template."""

import dataclasses
import uuid

import pytest

from dynacache import Client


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
def test_each_template_gets_its_own_result(cache, short, intruding, long, own, order):
    calls = [
        (cached_as(cache, each, strict=True), each, args) for each, args in order([(short, intruding), (long, own)])
    ]
    assert len({function.key(*args) for function, _, args in calls}) == 1
    for _ in range(2):
        assert all(function(*args) == template for function, template, args in calls)
    assert [function.statistics().hits for function, _, _ in calls] == [1, 1]


def test_a_process_need_not_know_the_other_template(cache, url):
    with Client(url) as other:
        cached_as(other, "user:{a}:posts")(7)
    user = cached_as(cache, "user:{a}")
    assert user.many(["7:posts"], lambda names: dict.fromkeys(names, "own")) == {"7:posts": "own"}
    assert user("7:posts") == "own"


@dataclasses.dataclass
class User:
    name: str


def test_results_without_a_template_still_hit(cache):
    """A key function stores the same tags as a template did in release 0.14.0."""
    names = iter(["first", "second"])

    def load(a) -> User:
        return User(next(names))

    by_function = cache.cached(key=lambda a: f"user:{a}", ttl="1h")(load)
    by_template = cache.cached(key="user:{a}", ttl="1h")(load)
    assert by_function(1) == by_template(1) == User("first")
    assert by_template(2) == by_function(2) == User("second")
    cache.set("user:3", "plain")
    assert cached_as(cache, "user:{a}")(3) == "plain"


def test_other_keys_are_cached_as_they_are(cache):
    functions = [cached_as(cache, each, strict=True) for each in ("page:{a}", "page:{b}", "page:{a}:links")]
    functions[0]("https://example.org")
    assert functions[1](b="https://example.org") == cache.get("page:https://example.org") == "page:{a}"


def test_an_invalidation_removes_the_key_anyway(cache):
    user, posts = cached_as(cache, "user:{a}"), cached_as(cache, "user:{a}:posts")
    posts(7)
    user.invalidate("7:posts")
    assert not cache.exists("user:7:posts")

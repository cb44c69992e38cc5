"""Two releases of an application share a key, and their results have different fields."""

import dataclasses
import uuid
from typing import TypedDict

import pytest

from dynacache.caching.results.entries import VARIANT_LIFETIME_S
from sim.cluster import SimulatedCluster


@dataclasses.dataclass
class Old:
    name: str


@dataclasses.dataclass
class New(Old):
    email: str = ""


class OldRow(TypedDict):
    name: str


class NewRow(OldRow, total=False):
    email: str


@pytest.fixture(scope="module")
def cluster():
    return SimulatedCluster.start(1, nodes=1)


@pytest.fixture
def cache(cluster):
    return cluster.client().namespace(uuid.uuid4().hex)


def release(cache, kind, read_name=lambda: "Ada", key="k", **options):
    @cache.cached(key=key, tags=["t"], **options)
    def user() -> kind:
        return kind(name=read_name())

    return user


@pytest.mark.parametrize(
    ("kinds", "options"),
    [
        ((Old, New), {}),
        ((Old, New), {"key": "k" * 1023}),
        ((Old, New), {"serializer": "pickle"}),
        ((OldRow, NewRow), {"ttl": 60, "stale_while_revalidate": 6000}),
        ((dict, Old, New), {"serializer": "pickle"}),
        ((New, dict), {}),
    ],
)
def test_each_release_has_hits_and_any_invalidation_reaches_all(cache, kinds, options):
    names = ["first"]
    releases = [release(cache, kind, lambda: names[-1], **options) for kind in kinds]
    pairs = list(zip(kinds, releases, strict=True))
    for invalidate in [*(each.invalidate for each in releases), lambda: cache.invalidate_tag("t"), cache.flush]:
        for kind, user in pairs * 3:
            assert (user(), user.statistics().loads) == (kind(name=names[-1]), len(names))
        names.append(f"name {len(names)}")
        invalidate()
        pairs.reverse()
    assert not any(each.statistics().errors for each in releases)


def test_a_plain_get_still_reads_a_typed_dict(cache):
    assert release(cache, OldRow)() == cache.get("k") == {"name": "Ada"}


def test_an_invalidation_during_the_second_releases_load_wins(cache):
    old = release(cache, Old)
    old()
    assert release(cache, New, lambda: old.invalidate() or "outdated")() == New("outdated")
    old()
    assert release(cache, New)() == New("Ada")


def test_the_second_release_has_its_own_ttl_and_fallback(cluster, cache):
    old = release(cache, Old)
    old()
    new = release(cache, New, ["b", "a"].pop, ttl=1, stale_if_error=60)
    for name in "abb":
        assert new() == New(name)
        cluster.advance(1.1)
    cluster.advance(3.1)  # the pause after a failure
    with pytest.raises(ZeroDivisionError):
        release(cache, New, lambda: old.invalidate() or 1 / 0, ttl=1, stale_if_error=60)()


def test_the_new_release_takes_over_the_key_after_the_deploy(cluster, cache):
    release(cache, OldRow, lambda: "old")()
    new = release(cache, NewRow)
    new()
    assert len(list(cache.scan())) == 2
    cluster.advance(VARIANT_LIFETIME_S + 1)
    assert new() == cache.get("k") == {"name": "Ada"}
    assert len(list(cache.scan())) == 1

"""Lives on made-up evidence: what a write, a touch and a read may make of them."""

from typing import Any

import pytest

from sim.options import Options
from sim.recording.history import OperationKind
from tests.sim.checkers.ttl_story import Lived


def written(story: Lived, life_ms: int, asked_ms: int = 0) -> None:
    """Let a client write with a time to live, and node a mint with one."""
    begun = story.step()
    # The mint is stamped a hundredth of a second before the store changes.
    story.mint("a", b"v", ttl_ms=life_ms + 10 if life_ms else 0)
    given: dict[str, Any] = {"ttl_s": asked_ms / 1000} if asked_ms else {}
    story.call(OperationKind.SET, begun=begun, value=b"v", **given)


@pytest.mark.parametrize(
    ("settings", "asked_ms", "life_ms"),
    [
        ({}, 3_000, 3_000),
        ({}, 0, 0),
        ({"default_ttl_ms": 2_000}, 0, 2_000),
        ({"default_ttl_ms": 2_000}, 3_000, 3_000),
        ({"maximum_ttl_ms": 2_000}, 3_000, 2_000),
        ({"maximum_ttl_ms": 2_000}, 0, 2_000),
    ],
)
def test_a_write_gets_the_ttl_that_it_and_its_namespace_specify(
    settings: dict[str, int], asked_ms: int, life_ms: int
) -> None:
    story = Lived()
    story.configure("a", **settings)
    story.now_s += 10.0
    written(story, life_ms, asked_ms)
    assert story.texts() == []
    other = Lived()
    other.configure("a", **settings)
    other.now_s += 10.0
    written(other, life_ms + 500, asked_ms)
    assert "was given a TTL of" in other.texts()[0]


@pytest.mark.parametrize(("left_ms", "violations"), [(1_000, 0), (900, 1), (1_100, 1)])
def test_a_write_that_another_owner_repeats_may_keep_its_expiry(left_ms: int, violations: int) -> None:
    story = Lived()
    begun = story.step()
    story.mint("a", b"v", ttl_ms=2_010)
    story.now_s += 1.0
    story.mint("b", b"v", ttl_ms=left_ms)
    story.call(OperationKind.SET, begun=begun, value=b"v", ttl_s=2.0)
    assert len(story.texts()) == violations


def test_the_coordinators_recent_settings_apply() -> None:
    story = Lived()
    story.configure("a", maximum_ttl_ms=1_000)
    story.configure("b", maximum_ttl_ms=5_000)
    story.now_s += 3.0
    story.configure("a", maximum_ttl_ms=2_000)
    written(story, 1_000, 3_000)
    written(story, 2_000, 3_000)
    assert story.texts() == []
    story.now_s += 10.0
    written(story, 1_000, 3_000)
    assert "expected 2000 ms" in story.texts()[0]


def test_a_read_renews_a_sliding_ttl_up_to_its_length() -> None:
    story = Lived()
    story.slide("a", 3_000)
    story.now_s += 1.0
    story.renew("a", 3_000)
    assert story.texts() == []
    story.renew("a", 3_500)
    assert "expected at most 3000 ms" in story.texts()[0]


def test_a_renewal_beyond_the_maximum_is_a_violation() -> None:
    story = Lived()
    story.slide("a", 3_000)
    story.now_s += 10.0
    story.configure("a", maximum_ttl_ms=2_000)
    story.now_s += 10.0
    story.renew("a", 2_000)
    assert story.texts() == []
    story.renew("a", 3_000)
    assert "expected at most 2000 ms" in story.texts()[0]


def test_an_extension_without_a_renewal_is_a_violation() -> None:
    story = Lived()
    written(story, 3_000, 3_000)
    story.renew("a", 4_000)
    assert "expected at most -1 ms" in story.texts()[0]
    story = Lived()
    written(story, 3_000, 3_000)
    story.call(OperationKind.TOUCH, ttl_s=4.0)
    story.renew("a", 4_000)
    assert story.texts() == []


def test_without_settings_and_sliding_values_nothing_is_checked() -> None:
    story = Lived()
    story.options = Options()
    written(story, 3_000, 1_000)
    assert story.texts() == []

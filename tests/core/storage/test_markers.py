"""Invalidation markers: their scope, what they leave of a record, and that they only rise."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import ANY_TAG, join_tags, pack_tags
from dynacache.common.versioning.kernel import BLIND, EXPIRED, MAY_BE_OUTLIVED, TAGGED
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, PATTERN, TAG
from dynacache.core.storage.markers import Markers
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest

MARGIN = 100
NOW_MS = 1_000


def record(time: int, *tags: bytes, unknown: bool = False) -> bytes:
    payload = (pack_tags(list(tags)) if tags else b"") + b"\xc0"
    flags = TAGGED if tags else 0
    return packed.write(None, ActorIssuer(1), time, 0, flags, payload, NOW_MS, None, unknown)[1]


def epochs_of(*raised: tuple[int, bytes, bytes, int]) -> Markers:
    markers = Markers(MARGIN)
    for each in raised:
        assert markers.raise_to(*each)
    return markers


def test_an_empty_set_of_markers_is_false_and_invalidates_nothing() -> None:
    markers = Markers(MARGIN)
    assert not markers
    kept = record(5)
    assert markers.without_invalidated(b"k", kept) is kept


@pytest.mark.parametrize(
    ("kind", "argument", "ended", "spared"),
    [
        (FLUSH, b"", b"any", None),
        (PATTERN, b"user:*", b"user:7", b"users"),
        (PATTERN, b"?", b"k", b"key"),
        (PATTERN, b"[a-c]x", b"bx", b"dx"),
    ],
)
def test_a_marker_invalidates_its_scope_up_to_its_timestamp(
    kind: int, argument: bytes, ended: bytes, spared: bytes
) -> None:
    for namespace, prefix in ((b"", b""), (b"shop", b"\x00\x04shop")):
        markers = epochs_of((kind, namespace, argument, 1_000))
        assert markers.without_invalidated(prefix + ended, record(1_000 - MARGIN)) is None
        young = record(1_000)
        left = markers.without_invalidated(prefix + ended, young)
        assert left is not None
        assert left[2] == MAY_BE_OUTLIVED | BLIND | EXPIRED, "within the margin a tombstone stays"
        assert markers.is_dead(prefix + ended, young)
        later = record(1_001)
        assert markers.without_invalidated(prefix + ended, later) is later
        if spared is not None:
            other = record(1)
            assert markers.without_invalidated(prefix + spared, other) is other
        for elsewhere in (b"\x00\x05other" + ended, (b"\x00\x04shop" if not namespace else b"") + ended):
            untouched = record(1)
            assert markers.without_invalidated(elsewhere, untouched) is untouched


def test_a_key_that_begins_with_zero_is_of_the_default_namespace() -> None:
    markers = epochs_of((PATTERN, b"", b"\x00key*", 1_000))
    assert markers.without_invalidated(b"\x00\x00\x00key7", record(1)) is None
    assert markers.without_invalidated(b"\x00\x00key7", record(1)) is not None


def test_a_tag_marker_covers_its_tag_and_an_all_tags_marker_covers_any() -> None:
    one, two, none = record(5, b"a", b"b"), record(5, b"b"), record(5)
    markers = epochs_of((TAG, b"", b"a", 5))
    assert (
        markers.without_invalidated(b"k", one),
        markers.without_invalidated(b"k", two),
        markers.without_invalidated(b"k", none),
    ) == (None, two, none)
    assert markers.without_invalidated(b"\x00\x01nk", one) is one
    assert markers.without_invalidated(b"k", record(6, b"a")) is not None
    markers.raise_to(ALL_TAGS, b"", b"", 5)
    assert (markers.without_invalidated(b"k", two), markers.without_invalidated(b"k", none)) == (None, none)
    outlived = record(5, b"b", unknown=True)
    left = markers.without_invalidated(b"k", outlived)
    assert left is not None
    assert markers.without_invalidated(b"k", left) is left, "what is left is not tagged"
    markers.raise_to(FLUSH, b"", b"", 500)
    assert markers.without_invalidated(b"k", left) is None, "a flush takes it with it"


def test_tombstones_stay_within_the_margin_and_are_removed_below_it() -> None:
    deleted = packed.delete(record(5), ActorIssuer(1), 950, NOW_MS)[1]
    assert epochs_of((FLUSH, b"", b"", 1_000)).without_invalidated(b"k", deleted) is deleted
    assert epochs_of((FLUSH, b"", b"", 1_050)).without_invalidated(b"k", deleted) is None
    assert epochs_of((TAG, b"", b"a", 9_000)).without_invalidated(b"k", deleted) is deleted


def test_siblings_are_invalidated_independently() -> None:
    both = packed.merge(record(5, b"a"), packed.write(None, ActorIssuer(2), 6, 0, 0, b"\xc0", NOW_MS)[1])
    markers = epochs_of((TAG, b"", b"a", 50))
    left = markers.without_invalidated(b"k", both)
    assert left is not None
    assert left is not both
    assert not markers.is_dead(b"k", both)
    assert markers.without_invalidated(b"k", left) is left
    assert epochs_of((FLUSH, b"", b"", 106)).without_invalidated(b"k", both) is None


@given(
    st.lists(
        st.tuples(st.sampled_from([FLUSH, TAG, PATTERN, ALL_TAGS]), st.sampled_from([b"", b"n"]), st.integers(1, 9))
    )
)
def test_markers_merge_by_maximum_in_any_order(raised: list[tuple[int, bytes, int]]) -> None:
    def argument(kind: int) -> bytes:
        return b"x" if kind in (TAG, PATTERN) else b""

    forwards, backwards = Markers(MARGIN), Markers(MARGIN)
    for kind, namespace, at in raised:
        forwards.raise_to(kind, namespace, argument(kind), at)
    for kind, namespace, at in reversed(raised):
        backwards.raise_to(kind, namespace, argument(kind), at)
    highest: dict[tuple[int, bytes], int] = {}
    for kind, namespace, at in raised:
        highest[kind, namespace] = max(at, highest.get((kind, namespace), 0))
    for markers in (forwards, backwards):
        assert markers.count == len(highest)
        assert markers.newest == max(highest.values(), default=0)
        assert markers.namespaces() == sorted({namespace for _, namespace in highest})
        for (kind, namespace), at in highest.items():
            assert markers.get(kind, namespace, argument(kind)) == at
    for kind, namespace in highest:
        forwards.drop(kind, namespace, argument(kind))
    forwards.recompute_newest()
    assert (bool(forwards), forwards.newest, forwards.namespaces()) == (False, 0, [])


def test_the_newest_marker_of_a_key_and_of_its_tags_is_found() -> None:
    markers = epochs_of((PATTERN, b"", b"u*", 7), (TAG, b"", b"a", 9), (FLUSH, b"n", b"", 4))
    assert (markers.newest_for_key(b"user"), markers.newest_for_key(b"k"), markers.newest_for_key(b"\x00\x01nk")) == (
        7,
        0,
        4,
    )
    assert (
        markers.newest_for_tags(b"k", (b"a", b"b")),
        markers.newest_for_tags(b"k", ()),
        markers.newest_for_tags(b"\x00\x01nk", (b"a",)),
    ) == (9, 0, 0)
    assert (markers.patterns(b""), markers.prefixes(b"")) == ({}, {b"u": 7})
    assert markers.tags(b"") == {b"a": 9}
    assert markers.tags(b"other") == {}


_TEXTS = st.text("ab:", max_size=4).map(str.encode)


@given(st.dictionaries(_TEXTS.filter(bool), st.integers(1, 99), max_size=6), st.lists(_TEXTS, min_size=1), st.data())
def test_prefixes_match_like_general_patterns(stamps: dict[bytes, int], keys: list[bytes], data: st.DataObject) -> None:
    prefixes, patterns = Markers(MARGIN), Markers(MARGIN)
    for prefix, stamp in stamps.items():
        prefixes.raise_to(PATTERN, b"", prefix + b"*", stamp)
        patterns.raise_to(PATTERN, b"", prefix + b"**", stamp)
    for prefix in data.draw(st.lists(st.sampled_from(sorted(stamps) or [b"x"]))):
        prefixes.drop(PATTERN, b"", prefix + b"*")
        patterns.drop(PATTERN, b"", prefix + b"**")
    prefixes.recompute_newest()
    patterns.recompute_newest()
    assert (prefixes.count, prefixes.newest) == (patterns.count, patterns.newest)
    assert len(prefixes.prefixes(b"")) == len(patterns.patterns(b""))
    for key in keys:
        qualified = key or b"k"
        assert prefixes.newest_for_key(qualified) == patterns.newest_for_key(qualified)


def test_a_bad_pattern_changes_nothing() -> None:
    markers = Markers(MARGIN)
    with pytest.raises(InvalidRequest):
        markers.raise_to(PATTERN, b"", b"", 5)
    assert (markers.count, markers.namespaces()) == (0, [])


def test_a_value_with_too_many_tags_to_list_is_invalidated_by_any_tag() -> None:
    markers = Markers()
    markers.raise_to(TAG, b"", b"a", 9)
    many = packed.write(None, ActorIssuer(1), 9, 0, TAGGED, join_tags([ANY_TAG]) + b"\xc0", 1)[0]
    assert markers.without_invalidated(b"k", many) is None
    assert markers.without_invalidated(b"k", record(9, b"b")) is not None


def test_the_cache_of_tag_blocks_follows_the_markers() -> None:
    markers = epochs_of((TAG, b"", b"a", 10))
    both, long = record(20, b"a", b"b"), record(20, b"a", *(b"%0128d" % number for number in range(9)))
    for each in (both, long):
        assert markers.without_invalidated(b"k", each) is each
    markers.raise_to(TAG, b"", b"other", 25)
    assert markers.without_invalidated(b"k", both) is both
    markers.raise_to(TAG, b"", b"b", 30)
    assert markers.without_invalidated(b"k", both) is None
    assert markers.without_invalidated(b"k", long) is long
    markers.raise_to(TAG, b"", b"a", 31)
    assert markers.without_invalidated(b"k", long) is None
    markers.drop(TAG, b"", b"a")
    markers.drop(TAG, b"", b"b")
    markers.recompute_newest()
    assert markers.without_invalidated(b"k", both) is both
    markers.raise_to(ALL_TAGS, b"", b"", 40)
    assert markers.without_invalidated(b"k", both) is markers.without_invalidated(b"k", long) is None


def test_the_cache_of_tag_blocks_is_bounded() -> None:
    markers = epochs_of((TAG, b"", b"a", 10))
    for number in range(5_000):
        kept = record(5, b"t%d" % number)
        assert markers.without_invalidated(b"k", kept) is kept
        assert markers._default is not None
        assert len(markers._default.newest_by_block) <= 2_048

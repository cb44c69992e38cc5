"""Scans at the client: what is asked, what pages of several owners come to, and what is refused before it is sent."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.client.calls import Call
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.scanning import ScanPage, ScanWalk, page_call, selection
from dynacache.common.wire.cursors import pack_cursor, unpack_cursor
from dynacache.common.wire.messages import FLAG_ONE_PARTITION, SCANNED
from dynacache.common.wire.requests import fields_of
from dynacache.errors import InvalidRequest, NotEnoughReplicas, ProtocolError, UnavailableError

ENDPOINTS = [Endpoint((f"n{number}", 1)) for number in range(3)]
PARTITIONS = 16


class Copies:
    """What every owner holds, by partition; all own everything."""

    def __init__(self, held: list[dict[int, list[bytes]]]) -> None:
        self.held = held
        self.failed: set[int] = set()
        self.unusable: set[int] = set()
        self.asked = 0
        self.incomplete: set[tuple[int, int]] = set()
        """Owners and partitions."""
        self.ignores_lists = False

    def owners(self, partition: int) -> Sequence[tuple[Endpoint, bool]]:
        """As a session tells them."""
        if partition >= PARTITIONS:
            return []
        return [(endpoint, number not in self.unusable) for number, endpoint in enumerate(ENDPOINTS)]

    def answer(self, call: Call[Any]) -> None:
        """End a call as its node would."""
        self.asked += 1
        cursor, prefix, _, count, _, flags, listed = fields_of(call.message)
        first, after = unpack_cursor(cursor)
        number = 0 if call.address is None else [each.address for each in ENDPOINTS].index(call.address)
        if self.ignores_lists:
            listed = None
        if number in self.failed or (not listed and (number, first) in self.incomplete):
            call.error = NotEnoughReplicas("not complete")
            return
        found: list[bytes] = []
        counts: list[int | None] = []
        for partition in listed or range(first, first + 1 if flags & FLAG_ONE_PARTITION else PARTITIONS):
            cursor = pack_cursor(partition + 1) if partition + 1 < PARTITIONS else b""
            held = sorted(self.held[number].get(partition, ()))
            keys = [key for key in held if key > after and key.startswith(prefix)][: count - len(found)]
            after = b""
            if (number, partition) in self.incomplete:
                counts.append(None)
                continue
            found += keys
            counts.append(len(keys))
            if len(found) == count:
                cursor = pack_cursor(partition, found[-1])
                break
        call.reply = [SCANNED, 1, cursor, found, counts] if listed else [SCANNED, 1, cursor, found]


def walk(copies: Copies, level: str | None, count: int = 3) -> list[bytes]:
    """A whole walk."""
    steps = ScanWalk.of(selection(b"", b"", None, count), level, None, copies.owners)
    found: list[bytes] = []
    while calls := steps.calls():
        for call in calls:
            copies.answer(call)
        found += steps.take(calls, 0)
    return found


_HELD = st.lists(
    st.dictionaries(
        st.integers(0, PARTITIONS - 1), st.lists(st.binary(min_size=2, max_size=3).map(lambda key: b"k" + key))
    ),
    min_size=3,
    max_size=3,
)


@pytest.mark.slow
@pytest.mark.every_python
@given(held=_HELD, count=st.integers(1, 5), ignores_lists=st.booleans())
def test_above_level_one_whatever_any_owner_has_is_returned_once(
    held: list[dict[int, list[bytes]]], count: int, ignores_lists: bool
) -> None:
    # A key is of one partition: the first that drew it.
    homes: dict[bytes, int] = {}
    for copy in held:
        for partition, keys in copy.items():
            copy[partition] = [key for key in keys if homes.setdefault(key, partition) == partition]
    copies = Copies(held)
    copies.ignores_lists = ignores_lists
    for level in ("quorum", "all"):
        found = walk(copies, level, count)
        assert len(found) == len(set(found))
        assert set(found) == {key for copy in held for keys in copy.values() for key in keys}
    assert set(walk(copies, None, count)) == {key for keys in held[0].values() for key in keys}


def test_a_majority_must_answer_at_quorum_and_everyone_at_all() -> None:
    copies = Copies([{3: [b"a"]}, {3: [b"b"]}, {3: [b"c"]}])
    copies.failed = {1}
    assert walk(copies, "quorum") == [b"a", b"c"]
    with pytest.raises(NotEnoughReplicas):
        walk(copies, "all")
    copies.failed = {1, 2}
    with pytest.raises(NotEnoughReplicas):
        walk(copies, "quorum")
    assert walk(copies, "one") == [b"a"]
    copies.failed = {0}
    with pytest.raises(NotEnoughReplicas):
        walk(copies, "one")


def test_owners_that_seem_unwell_are_left_out_where_others_are_enough() -> None:
    copies = Copies([{}, {}, {}])
    steps = 3  # of 1, 8 and 7 partitions
    walk(copies, "quorum")
    assert copies.asked == 3 * steps
    copies.unusable, copies.asked = {2}, 0
    walk(copies, "quorum")
    assert copies.asked == 2 * steps
    copies.unusable, copies.asked = {1, 2}, 0
    walk(copies, "quorum")
    assert copies.asked == 3 * steps


def test_each_listed_partition_needs_its_own_majority() -> None:
    copies = Copies([{3: [b"a"], 4: [b"d"]}, {3: [b"b"]}, {3: [b"c"]}])
    copies.incomplete = {(0, 3), (1, 4)}
    assert walk(copies, "quorum") == [b"b", b"c", b"d"]
    with pytest.raises(NotEnoughReplicas, match="not complete"):
        walk(copies, "all")
    copies.incomplete.add((2, 4))
    with pytest.raises(NotEnoughReplicas, match="not complete"):
        walk(copies, "quorum")


def test_without_a_topology_only_level_one_can_scan() -> None:
    steps = ScanWalk.of(selection(b"", b"", None, None), "quorum", None, lambda _: [])
    with pytest.raises(UnavailableError, match="topology is not available"):
        steps.calls()
    assert len(ScanWalk.of(selection(b"", b"", None, None), None, None, lambda _: []).calls()) == 1


def test_a_page_is_asked_of_an_owner_of_its_partition() -> None:
    call = page_call(selection(b"", "user:", None, 9), pack_cursor(7, b"user:5"), 2.0)
    assert (call.partition, call.repeatable, call.changes, call.timeout_s) == (7, True, False, 2.0)
    call.reply = [SCANNED, 1, b"", [b"user:6"]]
    assert call.result(0) == ScanPage((b"user:6",), None)
    call.reply = [SCANNED, 1, "x", []]
    with pytest.raises(ProtocolError):
        call.result(0)


@pytest.mark.parametrize(
    ("head", "prefix", "sent", "key", "plain"),
    [
        (b"", "user:", b"user:", b"user:1", b"user:1"),
        (b"", b"\0raw", b"\0\0\0raw", b"\0\0\0raw1", b"\0raw1"),
        (b"", "{user:7}", b"\0\0{user:7}", b"\0\0{user:7}:cart", b"{user:7}:cart"),
        (b"", "{", b"\0\0{", b"\0\0{odd", b"{odd"),
        (b"\0\x04team", "user:", b"\0\x04teamuser:", b"\0\x04teamuser:1", b"user:1"),
    ],
)
def test_keys_are_qualified_on_the_way_out_and_plain_on_the_way_in(
    head: bytes, prefix: bytes | str, sent: bytes, key: bytes, plain: bytes
) -> None:
    call = page_call(selection(head, prefix, None, None), None, None)
    assert call.message[3] == sent
    call.reply = [SCANNED, 1, b"", [key]]
    assert call.result(0).keys == (plain,)


def test_a_pattern_narrows_the_prefix() -> None:
    assert selection(b"", b"", "user:[0-9]*", None).prefix == b"user:"
    assert selection(b"", "us", "user:*", None).prefix == b"us"


@pytest.mark.parametrize(
    ("prefix", "pattern", "count", "text"),
    [
        (7, None, None, "prefix: got 7"),
        ("", 7, None, "pattern: got 7"),
        ("", "", None, "pattern: got 0 bytes"),
        ("", None, 0, "count: got 0"),
        ("", None, 5_000, "count: got 5000"),
        ("x" * 1_200, None, None, "prefix: got 'xxx"),
    ],
)
def test_what_is_wrong_is_refused_before_it_is_sent(prefix: Any, pattern: Any, count: Any, text: str) -> None:
    with pytest.raises(InvalidRequest, match=text):
        selection(b"", prefix, pattern, count)


def test_levels_that_scans_do_not_have_are_refused() -> None:
    for level in ("strict_quorum", "strong"):
        with pytest.raises(InvalidRequest, match=f"level: got {level}"):
            ScanWalk.of(selection(b"", b"", None, None), level, None, lambda _: [])

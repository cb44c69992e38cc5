"""Tagged members match a model, in any order of writes, merges and invalidations.

The model records each write's tags, when each tag was first added, and what the write replaced. A replica shows a write
it has received, unless it knows of a replacement, of a later invalidation of one of its tags, or of its removal on
another replica. An empty replica has forgotten everything.
"""

from random import Random
from typing import Any

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.actors import ActorIssuer, Dot
from dynacache.common.versioning.attachments import ANY_TAG, join_tags, packed_tags, tags_of
from dynacache.common.versioning.kernel import TAGGED, TOMBSTONE, Version
from dynacache.common.versioning.layout import decode
from dynacache.core.datatypes import counter
from dynacache.core.datatypes.collections import Terms, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.reading import read
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections.cells import cell_dot, cell_origin, cell_time, listed
from dynacache.core.versioning.collections.record import decode_collection
from dynacache.core.versioning.invalidation_rules import ALIVE, DEAD, oldest_of
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.invalidate import invalidate
from tests.core.datatypes.replicas import BY_NAME, START_MS

Name = tuple[Dot, int]
"""The dot and the time of a write. Increments of one subtotal share a dot, and are removed together."""


@attrs.frozen
class Write:
    """One write in the model."""

    tags: frozenset[bytes]
    replaced: frozenset[Name]
    oldest: int
    since: dict[bytes, int]
    """When each tag was first added to any of the write's content."""


@attrs.define(eq=False)
class World:
    """The writes of all replicas."""

    time: int = START_MS << 16
    writes: dict[Name, Write] = attrs.Factory(dict)


@attrs.define(eq=False)
class Copy:
    """One replica of a collection, and what it has received according to the model."""

    world: World
    issuer: ActorIssuer
    record: bytes | None = None
    markers: dict[bytes, int] = attrs.Factory(dict)
    heard: set[Name] = attrs.Factory(set)
    over: set[Name] = attrs.Factory(set)
    change: tuple[bytes, set[Name], set[Name]] | None = None
    """The last write here, in wire form, with its knowledge in the model."""

    def call(self, name: str, arguments: list[Any], tags: tuple[bytes, ...] = ()) -> None:
        """Run and record an operation that writes one member."""
        self.world.time += 1 << 16
        time, before = self.world.time, self.cells()
        change = self.carry_out(name, arguments, tags, time)
        assert packed.is_well_formed(change)
        after = self.cells()
        (dot,) = after.keys() - before.keys()
        replaced, writes = frozenset(before.keys() - after.keys()), self.world.writes
        oldest, block = after[dot]
        had = frozenset(tags_of(TAGGED, block)) if block else frozenset()
        previous = [writes[each] for each in replaced] if name.endswith("increment") else []
        assert had == {ANY_TAG} or had >= {*tags}.union(*[each.tags for each in previous])
        assert oldest == min([time, *[each.oldest for each in previous]])
        writes[dot] = Write(had, replaced, oldest, {tag: self.since(tag, previous) for tag in had})
        self.heard.add(dot)
        self.change = change, *(({dot}, set()) if packed.is_partial(change) else self.told())
        self.apply_epochs()

    def carry_out(self, name: str, arguments: list[Any], tags: tuple[bytes, ...], time: int) -> bytes:
        """Change the record, and return what is replicated."""
        operation = BY_NAME[name]
        done = perform(
            self.record, b"k", operation.type_code, IMPLEMENTATIONS[operation.number], operation.check(arguments),
            issuer=self.issuer, time=time, now_ms=time >> 16, terms=Terms(tags=tags), random=Random(1),
            sorted_views=SortedViews.standalone(),
        )  # fmt: skip
        assert done.local is not None
        assert done.replica is not None
        self.record = done.local
        return done.replica

    def since(self, tag: bytes, previous: list[Write]) -> int:
        """Return the time from which the new content has a tag."""
        return min([self.world.time, *[each.since[tag] for each in previous if tag in each.tags]])

    def take(self, record: bytes | None, heard: set[Name], over: set[Name]) -> None:
        """Merge another replica's record. A delta needs a collection to apply to."""
        if record is None or (self.record is None and packed.is_partial(record)):
            return
        sent = packed.wire(record)
        self.record = sent if self.record is None else packed.merge(self.record, sent)
        self.heard |= heard
        self.over |= over
        self.apply_epochs()

    def take_all(self, other: "Copy") -> None:
        """Merge another replica's whole record."""
        self.take(other.record, *other.told())

    def told(self) -> tuple[set[Name], set[Name]]:
        """Return the live and removed writes that the whole record conveys."""
        held = {dot for dot, _ in self.cells()}
        return {*self.cells()}, {name for name in self.heard | self.over if name[0] not in held}

    def learn(self, epochs: dict[bytes, int]) -> None:
        """Receive invalidations."""
        for tag, epoch in epochs.items():
            self.markers[tag] = max(epoch, self.markers.get(tag, 0))
        self.apply_epochs()

    def apply_epochs(self) -> None:
        """Apply the invalidations to the record, as a store does."""
        if self.record is not None:
            self.record = invalidate(self.record, self.fate)
        if self.record is None:
            self.heard, self.over = set(), set()
        else:
            assert invalidate(self.record, self.fate) is self.record, "once is enough"

    def fate(self, version: Version) -> int:
        """Return a version's fate under the invalidations known here."""
        tags = tags_of(version.flags, version.payload)
        return DEAD if any(version.time <= self.markers.get(tag, 0) for tag in tags) else ALIVE

    def cells(self) -> dict[Name, tuple[int, bytes]]:
        """Return the oldest time and the tags of the record's contents, by dot."""
        pages = decode_collection(self.record).pages.items() if self.record is not None else ()
        return {(cell_dot(cell), cell_time(cell)): cell_origin(cell) for _, cells in pages for cell in listed(cells)}

    def expected(self) -> set[Name]:
        """Return the contents according to the model."""
        removed = {dot for dot, _ in self.over}
        removed |= {old for name in self.heard for old, _ in self.world.writes[name].replaced if old != name[0]}
        latest = dict(sorted(self.heard)).items()
        writes = {name: self.world.writes[name] for name in latest if name[0] not in removed}
        ended = {
            dot for dot, write in writes.items() for tag in write.tags if write.since[tag] <= self.markers.get(tag, 0)
        }
        return writes.keys() - ended


class Number(Copy):
    """A replica of a number that is set and incremented everywhere."""

    def since(self, tag: bytes, previous: list[Write]) -> int:
        """A counter's cell has one time for all its tags."""
        return min([self.world.time, *[each.oldest for each in previous]])

    def carry_out(self, name: str, arguments: list[Any], tags: tuple[bytes, ...], time: int) -> bytes:
        """An increment has no tags but those of what it adds to."""
        if name == "increment":
            self.record, change, _ = counter.increment(self.record, self.issuer, 1, time, 0, time >> 16)
        else:
            flags, payload = (TAGGED, join_tags(tags) + b"\5") if tags else (0, b"\5")
            self.record, change = packed.write(self.record, self.issuer, time, 0, flags, payload, time >> 16)
        return change

    def cells(self) -> dict[Name, tuple[int, bytes]]:
        """Return the live versions, hidden or not."""
        versions = decode(self.record).dots.items() if self.record is not None else ()
        return {
            (dot, v.time): (oldest_of(v), packed_tags(v.flags, v.payload)) for dot, v in versions if v.kind != TOMBSTONE
        }

    def told(self) -> tuple[set[Name], set[Name]]:
        """An invalidation here is not conveyed: a replica that has not received it keeps the value."""
        alive, over = super().told()
        kept = {} if self.record is None else decode(self.record).dots
        return alive, {name for name in over if name[0] not in kept}


places = st.integers(0, 2)
writing = st.sampled_from(
    [("hash.set", [[b"f", 0, b"\1"]]), ("hash.set", [[b"g", 0, b"\1"]]), ("hash.increment", [b"n", 1])]
)
named = st.sampled_from([(), (), (b"x",), (b"y",), (b"x", b"y")])
Calls = st.SearchStrategy[tuple[tuple[str, list[Any]], tuple[bytes, ...]]]
"""Draws (name, arguments) of calls, each with its tags."""

counting: Calls = st.tuples(st.just(("set", [])), named) | st.just((("increment", []), ()))


def steps(calls: Calls) -> st.SearchStrategy[Any]:
    """Return traces of such calls on three replicas."""
    return st.lists(
        st.tuples(st.just("call"), places, calls)
        | st.tuples(st.sampled_from(["all", "change", "learn"]), places, places)
        | st.tuples(st.just("invalidate"), places, st.sampled_from([b"x", b"y"]), st.integers(-4, 1)),
        max_size=30,
    )


@pytest.mark.slow
@given(steps(st.tuples(writing, named)))
def test_collection_replicas_match_the_model(trace: list[tuple[Any, ...]]) -> None:
    follow(Copy, trace)


@given(steps(counting))
def test_counter_replicas_match_the_model(trace: list[tuple[Any, ...]]) -> None:
    follow(Number, trace)


def follow(kind: type[Copy], trace: list[tuple[Any, ...]]) -> None:
    """Compare three replicas with the model after each step, and with each other after a full sync."""
    world = World()
    copies = [kind(world, ActorIssuer(number)) for number in (1, 2, 3)]
    for step, place, *given_ in trace:
        copy = copies[place]
        if step == "call":
            (((name, arguments), tags),) = given_
            copy.call(name, arguments, tags)
        elif step == "invalidate":
            tag, ahead = given_
            copy.learn({tag: world.time + (ahead << 16)})
        elif step == "learn":
            copy.learn(copies[given_[0]].markers)
        elif step == "all":
            copy.take_all(copies[given_[0]])
        elif change := copies[given_[0]].change:
            copy.take(*change)
        for each in copies:
            assert each.cells().keys() == each.expected()
    for copy in copies * 2:
        for other in copies:
            copy.learn(other.markers)
            copy.take_all(other)
    assert copies[0].cells() == copies[1].cells() == copies[2].cells()


def test_an_untagged_write_gets_the_tags_that_the_collection_was_created_with() -> None:
    copies = [Copy(World(), ActorIssuer(number)) for number in (1, 2)]
    for copy, tag in zip(copies, (b"x", b"y"), strict=True):
        copy.call("hash.set", [[b"f", 0, b"\1"]], (tag,))
        copy.call("hash.set", [[b"g", 0, b"\1"]], (b"own",))
        copy.call("hash.set", [[b"h", 0, b"\1"]])
        assert [write.tags for write in copy.world.writes.values()] == [{tag}, {b"own"}, {tag}]
    first, second = copies
    first.world.writes |= second.world.writes
    first.take_all(second)
    first.call("hash.set", [[b"f", 0, b"\1"]])
    *_, newest = first.world.writes.values()
    assert newest.tags == {b"x", b"y"}, "of two that were begun apart both"
    assert first.record is not None
    assert read(first.record, START_MS).tags == (b"own", b"x", b"y")


def test_a_sum_with_too_many_tags_is_invalidated_by_any_tag() -> None:
    copy = Copy(World(), ActorIssuer(1))
    for number in range(65):
        copy.call("hash.increment", [b"n", 1], (b"t%d" % number,))
    *_, newest = copy.world.writes.values()
    assert newest.tags == {ANY_TAG}
    copy.call("hash.increment", [b"n", 1], (b"t",))
    *_, newest = copy.world.writes.values()
    assert newest.tags == {ANY_TAG}


@pytest.mark.parametrize("first_tags", [(), (b"y",)])
def test_an_invalidation_from_before_a_member_got_the_tag_does_not_remove_it(first_tags: tuple[bytes, ...]) -> None:
    """Otherwise the acknowledged write would be lost, with all that it built on."""
    copy = Copy(World(), ActorIssuer(1))
    copy.call("hash.increment", [b"n", 5], first_tags)
    copy.learn({b"x": copy.world.time + 1})
    for _ in range(2):
        copy.call("hash.increment", [b"n", 1], (b"x",))
        assert len(copy.cells()) == 1
    copy.learn({b"x": copy.world.time - 1})
    assert not copy.cells(), "an invalidation between the two, heard of late, ends the first and so the sum"

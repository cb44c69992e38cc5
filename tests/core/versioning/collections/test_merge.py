"""Collections merge like the kernel, in any delivery order."""

from random import Random

import attrs
import pytest

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import ActorIssuer, Dot
from dynacache.common.versioning.kernel import COLLECTION, State, Version
from dynacache.common.versioning.layout import decode
from dynacache.core.versioning.collections.cells import cell_dot, listed
from dynacache.core.versioning.collections.merge import without_hidden
from dynacache.core.versioning.collections.record import decode_collection, encode_collection
from dynacache.core.versioning.collections.write import Edit, Shape
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.ttl_extension import confirmed
from tests.core.versioning.builders import collect

NOW_MS = 1_000_000
CELL = 99  # a version kind for a member's cell, used only here


def whole_state(record: bytes) -> State:
    """Return a record as one kernel state, in which every cell is a version."""
    collection = decode_collection(record)
    dots: dict[Dot, Version] = dict(collection.state.dots)
    for member, cells in collection.pages.items():
        for cell in listed(cells):
            dots[cell_dot(cell)] = Version(CELL, 0, 0, 0, 0, member + b"|" + cell)
    return State(collection.state.context, collection.state.cloud, dots)


def members(record: bytes | None) -> dict[bytes, list[bytes]]:
    return (
        {} if record is None else {member: listed(cells) for member, cells in decode_collection(record).pages.items()}
    )


class Replica:
    """A replica and its coordinator."""

    def __init__(self, incarnation: int) -> None:
        self.issuer = ActorIssuer(incarnation)
        self.record: bytes | None = None

    def edit(self, time: int, member: bytes, payload: bytes | None) -> bytes:
        cells = members(self.record).get(member, [])
        edits = [Edit(member, payload, tuple(map(cell_dot, cells)))]
        self.record, sent = collect(self.record, self.issuer, time, edits)
        assert packed.is_well_formed(sent)
        assert packed.is_well_formed(packed.wire(self.record))
        return sent

    def take(self, incoming: bytes) -> None:
        """Merge, and compare the result with the kernel's."""
        if self.record is None:
            if not packed.is_partial(incoming):
                self.record = packed.held(incoming)
            return
        before, self.record = self.record, packed.merge(self.record, incoming)
        joined = kernel.merge(whole_state(before), whole_state(incoming))
        found = whole_state(self.record)
        if any(version.kind == COLLECTION for version in joined.dots.values()):
            assert found == joined
        else:  # the write that replaced the collection had seen these members
            assert found.dots == {dot: version for dot, version in joined.dots.items() if version.kind != CELL}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_replicas_agree_with_the_kernel_and_with_each_other(seed: int) -> None:
    random = Random(seed)
    replicas = [Replica(incarnation) for incarnation in (1, 2, 3)]
    names = [b"m%d" % number for number in range(random.choice((3, 40, 200)))]
    flying: list[bytes] = []
    for step in range(1, random.choice((30, 80))):
        replica = random.choice(replicas)
        match random.randrange(12):
            case 0 if replica.record is not None:
                replica.record, sent = packed.delete(replica.record, replica.issuer, step << 16, NOW_MS)
                flying.append(sent)
            case 1 if replica.record is not None:
                replica.record, sent = packed.write(replica.record, replica.issuer, step << 16, 0, 0, b"x", NOW_MS)
                flying.append(sent)
            case 2 | 3 if replica.record is not None:
                random.choice(replicas).take(packed.wire(replica.record))
            case 4:
                flying.append(replica.edit(step, random.choice(names), None))
            case 5 if len(names) > 3:
                flying += [replica.edit(step, name, b"many") for name in random.sample(names, len(names) // 2)]
            case _:
                flying.append(replica.edit(step, random.choice(names), b"%d" % step))
        random.shuffle(flying)
        for _ in range(random.randrange(4)):
            if flying:  # some are delivered twice, some never
                random.choice(replicas).take(flying[-1] if random.random() < 0.3 else flying.pop())
    for _ in range(3):
        for replica in replicas:
            for other in replicas:
                if other.record is not None:
                    replica.take(packed.wire(other.record))
    first, *others = replicas
    for other in others:
        assert packed.same(first.record, other.record)
        assert members(first.record) == members(other.record)


def test_an_added_member_survives_a_concurrent_removal() -> None:
    first, second = Replica(1), Replica(2)
    second.take(first.edit(1, b"apple", b""))
    removed, added = first.edit(2, b"apple", None), second.edit(2, b"apple", b"")
    first.take(added)
    second.take(removed)
    assert set(members(first.record)) == set(members(second.record)) == {b"apple"}


def test_a_delete_of_the_key_removes_only_the_members_it_saw() -> None:
    first, second = Replica(1), Replica(2)
    second.take(first.edit(1, b"old", b""))
    assert first.record is not None
    first.record, deleted = packed.delete(first.record, first.issuer, 2 << 16, NOW_MS)
    added = second.edit(2, b"new", b"")
    first_result = packed.merge(first.record, added)
    second.take(deleted)
    assert set(members(second.record)) == {b"new"}
    assert set(members(first_result)) == {b"new"}


def test_a_collection_that_loses_its_last_member_is_a_tombstone() -> None:
    replica = Replica(1)
    replica.edit(1, b"only", b"")
    replica.edit(2, b"only", None)
    assert replica.record is not None
    assert replica.record[1] == packed.TOMBSTONE


@pytest.mark.slow
def test_removed_members_leave_no_trace() -> None:
    first, second, plain = Replica(1), Replica(2), Replica(1)
    second.take(first.edit(1, b"stays", b""))
    plain.edit(1, b"stays", b"")
    names = [b"%d" % number for number in range(300)]
    for time, name in enumerate(names, 2):
        second.take(first.edit(time, name, b""))
    for time, name in enumerate(names, 400):
        second.take(first.edit(time, name, None))
    assert plain.record is not None
    for record in (first.record, second.record):
        assert record is not None
        assert members(record) == members(plain.record)
        assert len(packed.wire(record)) < len(packed.wire(plain.record)) + 64


def test_a_delta_does_not_grow_with_the_collection() -> None:
    sizes = []
    for count in (10, 1_000, 20_000):
        replica = Replica(1)
        edits = [Edit(b"member%06d" % number, b"", ()) for number in range(count)]
        replica.record, _ = collect(None, replica.issuer, 1, edits)
        sent = replica.edit(2, b"one more", b"")
        assert packed.is_partial(sent)
        sizes.append(len(sent))
    assert max(sizes) < min(sizes) + 8 < 250


def test_members_expire_with_the_collection_unless_another_replica_has_a_longer_ttl() -> None:
    first, second = Replica(1), Replica(2)
    shape = Shape(0, NOW_MS + 1_000, 0, b"\x01")
    first.record, whole = collect(None, first.issuer, 1, [Edit(b"a", b"", ())], shape)
    second.take(whole)
    assert second.record is not None
    second.record = packed.touch(second.record, NOW_MS + 9_000)
    gone = packed.clean(first.record, NOW_MS + 2_000)
    assert gone is not None
    assert gone[1] == packed.TOMBSTONE
    assert members(packed.merge(gone, packed.strip_local(second.record))) == members(second.record)
    longer = Shape(0, NOW_MS + 9_000, 0, b"\x01")
    second.record, sent = collect(second.record, second.issuer, 2, [], longer)
    assert packed.is_partial(sent)
    outlived, _ = collect(second.record, second.issuer, 3, [], shape)
    left = packed.clean(outlived, NOW_MS + 2_000)
    assert left is not None  # a replica may have seen only the longer TTL
    assert left[1] == packed.TOMBSTONE
    merged = packed.merge(left, packed.strip_local(second.record))
    assert not members(merged)  # ... and must not bring the members back


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_a_write_that_expired_on_an_isolated_replica_hides_no_member_of_an_extended_collection(is_confirmed) -> None:
    first, second = Replica(1), Replica(2)
    shape = Shape(0, NOW_MS + 1_000, NOW_MS, b"\x01")
    first.record, whole = collect(None, first.issuer, NOW_MS, [Edit(b"old", b"", ())], shape)
    second.take(whole)
    isolated, _ = collect(first.record, first.issuer, NOW_MS + 1, [Edit(b"interrupted", b"", ())], shape)
    longer = Shape(0, NOW_MS + 9_000, NOW_MS, b"\x01")
    second.record, _ = collect(second.record, second.issuer, NOW_MS + 2, [Edit(b"new", b"", ())], longer)
    gone, live = packed.strip_local(packed.clean(isolated, NOW_MS + 2_000)), packed.strip_local(second.record)
    gone = confirmed(gone, NOW_MS + 2_000) if is_confirmed else gone
    for merged in (packed.merge(gone, live), packed.merge(live, gone), packed.merge(gone, packed.merge(live, gone))):
        shown = {member for member, _ in without_hidden(decode_collection(merged)).pages.items()}
        assert shown == ({b"new"} if is_confirmed else {b"old", b"new"})


def test_expired_members_stay_expired_when_a_sibling_tombstone_is_replaced() -> None:
    first, second = ActorIssuer(1), ActorIssuer(2)
    shape = Shape(0, NOW_MS + 1_000, 0, b"\x01")
    begun, elsewhere = collect(None, first, 1, [Edit(b"a", b"", ())], unasked=True)
    one, _ = collect(begun, first, 2, [Edit(b"b", b"", ())], shape, unasked=True)
    other, _ = collect(None, second, 3, [Edit(b"c", b"", ())], shape, history_unknown=True, unasked=True)
    one_left, other_left = (packed.clean(record, NOW_MS + 2_000) for record in (one, other))
    assert one_left is not None
    assert other_left is not None
    both_left = packed.merge(one_left, packed.strip_local(other_left))
    _, next_begun = collect(other_left, second, 4, [Edit(b"d", b"", ())])
    merged = packed.merge(both_left, next_begun)
    shown = without_hidden(decode_collection(packed.merge(merged, elsewhere))).pages
    assert set(dict(shown.items())) == {b"d"}, "who wrote b had seen a, and both have ended"


def test_members_with_a_longer_ttl_elsewhere_survive_after_that_version_is_replaced() -> None:
    first, second = ActorIssuer(1), ActorIssuer(2)
    shape = Shape(0, NOW_MS + 1_000, 0, b"\x01")
    begun, sent = collect(None, first, 1, [Edit(b"a", b"", ())], shape, history_unknown=True, unasked=True)
    left = packed.clean(begun, NOW_MS + 2_000)
    assert left is not None
    replaced, change = collect(packed.touch(sent, NOW_MS + 9_000), second, 2, [Edit(b"b", b"", ())])
    assert packed.is_partial(change)
    whole = packed.strip_local(replaced)
    for merged in (packed.merge(left, whole), packed.merge(packed.merge(left, change), whole)):
        assert set(members(merged)) == {b"a", b"b"}


def test_a_replica_reuses_no_dot_after_its_collection_expired() -> None:
    first, second, third = Replica(1), Replica(2), Replica(3)
    behind = first.edit(1, b"a", b"")
    second.take(behind)
    third.take(behind)
    for time in (2, 3):
        sent = first.edit(time, b"b", b"%d" % time)
        second.take(sent)
        third.take(sent)
    second.record, ending = collect(second.record, second.issuer, 4, [], Shape(0, NOW_MS + 1_000, 0, b"\x01"))
    first.take(ending)
    assert first.record is not None
    first.record = packed.clean(first.record, NOW_MS + 2_000)
    first.take(behind)  # its first write comes back, but not its later one
    first.record, written = packed.write(first.record, first.issuer, 9 << 16, 0, 0, b"new", NOW_MS + 3_000)
    third.take(written)
    assert third.record is not None
    assert packed.time_of(third.record) == 9 << 16, "the third copy takes the write for one that it has seen"


def test_since_on_a_full_collection_returns_a_full_collection() -> None:
    replica, other = Replica(1), Replica(2)
    other.take(replica.edit(1, b"old", b""))
    other.take(replica.edit(5, b"new", b""))
    assert replica.record is not None
    assert other.record is not None
    kept = packed.since(replica.record, 3 << 16)
    assert kept is not None
    assert not packed.is_partial(kept)
    assert packed.is_well_formed(packed.wire(kept))
    assert set(members(kept)) == {b"new"}
    for merged in (packed.merge(kept, packed.strip_local(other.record)), packed.merge(other.record, kept)):
        assert set(members(merged)) == {b"old", b"new"}, "what was left out is removed nowhere else"
    assert packed.since(replica.record, 1 << 16) is replica.record
    assert packed.since(replica.record, 6 << 16) is None


def test_since_on_a_delta_returns_a_delta() -> None:
    replica = Replica(1)
    replica.edit(1, b"old", b"")
    change = packed.merge(replica.edit(2, b"first", b""), replica.edit(5, b"second", b""))
    kept = packed.since(change, 3 << 16)
    assert kept is not None
    assert packed.is_partial(kept)
    assert set(members(kept)) == {b"second"}


def test_since_drops_a_collection_beside_a_later_value_only_if_its_dot_stays_uncovered() -> None:
    """The value alone would be an ordinary record, whose clock supersedes its writer's earlier versions."""
    replica = Replica(1)
    replica.edit(1, b"old", b"")
    assert replica.record is not None
    whole = decode_collection(replica.record)
    ((actor, n),) = whole.state.dots
    for writer, stays in ((actor, True), ((9, 1), False)):
        value = Version(kernel.REGISTER, packed.RAW, 5 << 16, 0, 0, b"value")
        state = State({**whole.state.context, writer: n + 1}, frozenset(), {**whole.state.dots, (writer, n + 1): value})
        record = encode_collection(attrs.evolve(whole, state=state), 0)
        kept = packed.since(record, 3 << 16)
        assert kept is not None
        assert (kept is record) == stays
        assert len(decode(packed.merge(record, kept)).dots) == 2

"""Collection writes at the coordinator. `test_merge` covers their merges."""

import pytest

from dynacache.common.versioning.actors import Actor, ActorIssuer, Dot
from dynacache.common.versioning.kernel import COLLECTION, MAY_BE_OUTLIVED
from dynacache.common.versioning.layout import OWN_BASE, decode
from dynacache.core.versioning.collections.cells import cell_dot, listed
from dynacache.core.versioning.collections.record import decode_collection
from dynacache.core.versioning.collections.write import Edit, Shape, member_actor
from dynacache.core.versioning.records import packed
from tests.core.versioning.builders import A_SET, NOW, collect
from tests.sim.story import KEY, Story


def add(old: bytes | None, issuer: ActorIssuer, member: bytes, shape: Shape = A_SET, time: int = 1) -> bytes:
    return collect(old, issuer, time, [Edit(member, b"", ())], shape)[0]


def actor_of(record: bytes, issuer: ActorIssuer) -> Actor | None:
    return member_actor(decode_collection(record), record[0] & OWN_BASE != 0, issuer)


def test_versions_and_members_keep_separate_actors_while_the_key_is_held() -> None:
    issuer = ActorIssuer(7)
    record = add(add(None, issuer, b"a"), issuer, b"b")
    members = {cell_dot(cell)[0] for _, cells in decode_collection(record).pages.items() for cell in listed(cells)}
    versions = {actor for actor, _ in decode(record).dots}
    assert (members, versions) == ({(65536, 7)}, {(65537, issuer.writer)})
    assert actor_of(record, issuer) == (65536, 7)
    assert actor_of(packed.strip_local(record), issuer) is None
    again = add(packed.strip_local(record), issuer, b"c")
    assert actor_of(again, issuer) == (65538, 7)


def test_a_plain_write_between_two_collections_reuses_the_version_actor() -> None:
    issuer = ActorIssuer(7)
    record, _ = packed.write(add(None, issuer, b"a"), issuer, 2 << 16, 0, 0, b"x", NOW)
    assert list(decode(record).dots) == [((65537, issuer.writer), 2)]
    assert record[0] & OWN_BASE
    collection = add(record, issuer, b"b", time=3)
    assert actor_of(collection, issuer) == (65536, 7)


def test_only_the_newest_version_of_the_collection_is_kept() -> None:
    issuer = ActorIssuer(7)
    record = add(add(None, issuer, b"a"), issuer, b"b", time=2)
    (version,) = decode(record).dots.values()
    assert (version.kind, version.time) == (COLLECTION, 2 << 16)


@pytest.mark.parametrize("history_unknown", [False, True])
def test_a_collection_that_expires_is_marked(history_unknown: bool) -> None:
    shape = Shape(0, NOW + 9, 0, b"\x01")
    first, _ = collect(None, ActorIssuer(7), 1, [Edit(b"a", b"", ())], shape, history_unknown)
    (version,) = decode(first).dots.values()
    assert version.flags & MAY_BE_OUTLIVED
    (longer,) = decode(add(add(None, ActorIssuer(7), b"a"), ActorIssuer(8), b"b", shape)).dots.values()
    assert longer.flags & MAY_BE_OUTLIVED


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_recreated_collection_reuses_the_actors(is_deleted: bool) -> None:
    issuer, record = ActorIssuer(7), None
    seen: set[Dot] = set()
    for time in range(1, 300):
        record = add(record, issuer, b"a", time=time)
        ((_, cell),) = decode_collection(record).pages.items()
        (dot,) = map(cell_dot, listed(cell))
        assert dot not in seen
        seen.add(dot)
        if is_deleted:
            record, _ = packed.delete(record, issuer, time << 16, NOW)
        else:
            record, _ = collect(record, issuer, time, [Edit(b"a", None, (dot,))])
        assert record[1] == packed.TOMBSTONE
        assert len(decode(record).context) == 2
    assert record is not None
    assert actor_of(add(packed.strip_local(record), issuer, b"a"), issuer) == (65538, 7), (
        "who let go of the key begins anew"
    )


def test_a_replica_that_missed_a_delta_writes_no_tombstone() -> None:
    """The tombstone would cover members that its writer has not seen."""
    story = Story()
    story.perform("a", "set.add", [b"first"], others=("b",))
    story.change("a", "set.add", [b"missed"])
    story.take("b", story.change("a", "set.add", [b"last"]))
    story.take("a", story.change("b", "set.remove", [b"first", b"last"]))
    story.merge("b", "a")
    story.merge("a", "b")
    for name in "ab":
        assert [member[1:] for member, _ in decode_collection(story.held[name, KEY]).pages.items()] == [b"missed"]

"""Replicas converge, and reuse no dot, while collections expire, are extended elsewhere and are recreated."""

from random import Random

import attrs
import pytest

from dynacache.common.versioning.actors import ActorIssuer, Dot
from dynacache.common.versioning.kernel import EMPTY
from dynacache.common.versioning.layout import OWN_BASE, decode
from dynacache.core.versioning.collections.cells import cell_dot, listed
from dynacache.core.versioning.collections.record import Collection, decode_collection
from dynacache.core.versioning.collections.write import Edit, Shape, resumed, write
from dynacache.core.versioning.records import packed
from tests.core.versioning.builders import A_SET, NOW, collect

MEMBERS = (b"a", b"b", b"c")


class Copy:
    """A replica and its coordinator."""

    def __init__(self, incarnation: int) -> None:
        self.issuer = ActorIssuer(incarnation)
        self.record: bytes | None = None

    def clean(self, now_ms: int) -> None:
        if self.record is not None:
            self.record = packed.clean(self.record, now_ms)

    def take(self, incoming: bytes, now_ms: int) -> None:
        self.clean(now_ms)
        left = packed.clean(incoming, now_ms)
        if left is not None and self.record is not None:
            self.record = packed.merge(self.record, packed.strip_local(left))
        elif left is not None and not packed.is_partial(left):
            self.record = packed.held(packed.strip_local(left))

    def edit(self, random: Random, now_ms: int, minted: set[Dot]) -> bytes:
        """Write or remove a member. ``minted`` collects the dots of all members ever written."""
        old, member = self.record, random.choice(MEMBERS)
        before = Collection(EMPTY) if old is None else resumed(decode_collection(old), old[0])
        replaced = tuple(map(cell_dot, listed(dict(before.pages.items()).get(member))))
        payload = None if replaced and random.random() < 0.5 else b"%d" % now_ms
        shape = Shape(0, random.choice((0, now_ms + 500, now_ms + 1_500)), 0, b"\x01")
        is_own, unasked = old is not None and old[0] & OWN_BASE != 0, random.random() < 0.5
        edits = [Edit(member, payload, replaced)]
        self.record, sent = write(before, is_own, self.issuer, now_ms << 16, now_ms, shape, edits, unasked=unasked)
        if payload is not None:
            (cell,) = listed(dict(decode_collection(self.record).pages.items())[member])
            assert cell_dot(cell) not in minted
            minted.add(cell_dot(cell))
        return sent


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(200))
def test_replicas_converge_across_expiries(seed: int) -> None:
    random, now_ms = Random(seed), 1_000_000
    copies, flying, minted = [Copy(number) for number in (1, 2, 3)], list[bytes](), set[Dot]()
    for _ in range(random.choice((8, 15, 30))):
        now_ms += random.choice((1, 1, 1, 300, 900))
        copy = random.choice(copies)
        copy.clean(now_ms)
        match random.randrange(8):
            case 0 if copy.record is not None:
                copy.record, sent = packed.delete(copy.record, copy.issuer, now_ms << 16, now_ms, None, True)
                flying.append(sent)
            case 1 if copy.record is not None:
                copy.record = packed.touch(copy.record, now_ms + 2_000)
            case 2 if copy.record is not None:
                random.choice(copies).take(packed.wire(copy.record), now_ms)
            case _:
                flying.append(copy.edit(random, now_ms, minted))
        if flying and random.random() < 0.4:  # some arrive late, some never
            random.choice(copies).take(flying.pop(random.randrange(len(flying))), now_ms)
    for _ in range(3):
        for copy in copies:
            for other in copies:
                if other.record is not None:
                    copy.take(packed.wire(other.record), now_ms)
    assert all(packed.same(copies[0].record, copy.record) for copy in copies)


def test_an_expired_delta_does_not_remove_the_tombstone_of_an_earlier_delete() -> None:
    issuer, shape = ActorIssuer(1), attrs.evolve(A_SET, expire_ms=NOW + 50)
    deleted, _ = packed.delete(None, issuer, 5 << 16, NOW, blind=True)
    created, _ = collect(deleted, issuer, 6, [Edit(b"a", b"", ())], shape)
    changed, delta = collect(created, issuer, 7, [Edit(b"b", b"", ())], shape)
    unrelated = packed.delete(None, ActorIssuer(2), 1 << 16, NOW, blind=True)[1]
    hint = packed.merge(packed.clean(delta, NOW + 50), unrelated)
    assert not packed.is_partial(hint)
    assert packed.live_dot(deleted) in decode(packed.merge(changed, hint)).dots

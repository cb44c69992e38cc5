"""The responder's reply to each message."""

from typing import Any

from pyroaring import BitMap

from dynacache.common.wire.messages import COMPARE, COMPARED, DIFFERENCES, ENTRIES, RECORDS, WRITE_ACK
from dynacache.core.repair.anti_entropy.differences import Entry, pack_entries
from dynacache.core.repair.anti_entropy.session import NOT_NOW, OTHER_SET, WAS_COMPARED
from dynacache.core.repair.anti_entropy.tree_nodes import TOP, pack_numbers, unpack_numbers
from dynacache.core.repair.replica_state import pack_partitions, pack_state
from dynacache.core.storage.merkle.listing import GHOST
from tests.builds import in_pure_build
from tests.core.repair.anti_entropy.world import Owner, World, replace_method
from tests.messages import named

_NO_STATE = [b"", b""]


def _world() -> tuple[World, Owner, list[Any]]:
    world = World()
    replies: list[Any] = []
    world.reply = lambda connection, message: replies.append(message)  # type: ignore[method-assign]
    owner = world.owners["b"]
    for index in range(100):
        owner.make(b"key%d" % index, b"value")
    world.now_s += 10
    return world, owner, replies


def _compare(owner: Owner, nodes: list[int], digests: list[int], state: Any = _NO_STATE, out: bytes = b"") -> None:
    message = (COMPARE, 7, owner.hybrid, owner.digest, state, out, pack_numbers("I", nodes), pack_numbers("Q", digests))
    owner.anti_entropy.handlers[COMPARE](1, "a", message)


def _top(owner: Owner) -> int:
    top = 0
    for root in owner.engine.replica.roots:
        top ^= root
    return top


def test_an_equal_top_is_a_sync_of_everything_and_clears_every_mark() -> None:
    _, owner, replies = _world()
    view = owner.anti_entropy.context.peers["a"]
    _compare(owner, [TOP], [_top(owner)])
    [reply] = replies
    assert reply[0] == COMPARED
    assert reply[3:] == (_NO_STATE, WAS_COMPARED, b"", b"", [], None)
    assert not view.dirty
    assert owner.anti_entropy.last_sync_ms(9) == owner.now_ms
    assert view.due_s > owner.now_s


def test_an_unequal_top_is_answered_with_the_dirty_leaves() -> None:
    _, owner, replies = _world()
    view = owner.anti_entropy.context.peers["a"]
    owner.anti_entropy.context.absorb()
    view.dirty.clear()
    owner.make(b"key1", b"other")
    _compare(owner, [TOP], [1])
    reply = replies[0]
    assert unpack_numbers("Q", named(reply).digests, 1)[0] == _top(owner)
    [leaf] = unpack_numbers("I", named(reply).changed, 10)
    assert owner.anti_entropy.context.forest.partition(leaf) == owner.partition(b"key1")
    assert view.dirty


@in_pure_build
def test_too_many_changes_are_not_listed() -> None:
    _, owner, replies = _world()
    replace_method(owner.engine.trees, "level", lambda partition: 8)
    _compare(owner, [TOP], [1])
    assert replies[0][8] is None


def test_nodes_deeper_than_our_tree_are_answered_with_its_level() -> None:
    _, owner, replies = _world()
    forest = owner.anti_entropy.context.forest
    _compare(owner, [forest.node(2, 0, 0), forest.node(2, 9, 5)], [owner.engine.replica.roots[2], 1])
    assert replies[0][5] == b""
    assert replies[0][7] == [[2, owner.engine.trees.level(2)]]


def test_different_exclusions_and_unfinished_expiry_are_reported() -> None:
    _, owner, replies = _world()
    owner.engine.warming |= BitMap([3])
    _compare(owner, [TOP], [1])
    assert (replies[0][3], replies[0][4]) == (pack_state(BitMap([3]), BitMap()), OTHER_SET)
    _compare(owner, [TOP], [1], out=pack_partitions(BitMap([3])))
    assert replies[1][4] == WAS_COMPARED
    _compare(owner, [owner.anti_entropy.context.forest.node(3, 0, 0)], [1])
    assert replies[2][4] == OTHER_SET
    replace_method(owner.engine.cleanup, "sweep", lambda now_ms: False)
    _compare(owner, [TOP], [1], out=pack_partitions(BitMap([3])))
    assert replies[3][4] == NOT_NOW


def test_a_stale_replica_responds_only_to_a_stale_initiator() -> None:
    _, owner, replies = _world()
    owner.engine.stale |= BitMap([3])
    node = owner.anti_entropy.context.forest.node(3, 0, 0)
    _compare(owner, [node], [1])
    assert replies[0][4] == OTHER_SET
    _compare(owner, [node], [1], state=pack_state(BitMap(), BitMap([3])))
    assert replies[1][4] == WAS_COMPARED
    assert owner.engine.stale
    _compare(owner, [node], [owner.engine.replica.roots[3]], state=pack_state(BitMap(), BitMap([3])))
    assert not owner.engine.stale


def test_entries_of_an_incomparable_partition_are_postponed() -> None:
    _, owner, replies = _world()
    owner.engine.warming |= BitMap([3])
    part = [3, 3, pack_numbers("H", [2]), pack_numbers("I", [0]), b""]
    owner.anti_entropy.handlers[ENTRIES](1, "a", (ENTRIES, 7, owner.hybrid, owner.digest, 5, [part]))
    assert replies[0][0] == DIFFERENCES
    assert replies[0][4] == []
    assert list(unpack_numbers("I", replies[0][5], 5)) == [owner.anti_entropy.context.forest.node(3, 3, 2)]


def _records(owner: Owner, payload: Any, wanted: Any = (), orders: Any = (), asker: str = "a") -> None:
    message = (RECORDS, 7, owner.hybrid, owner.digest, payload, list(wanted), list(orders))
    owner.anti_entropy.handlers[RECORDS](1, asker, message)


def test_records_are_merged_one_by_one_and_refusals_reported() -> None:
    world, owner, replies = _world()
    record = world.owners["a"].make(b"new", b"value")
    _records(owner, [b"bad", b"bad", b"new", record])
    [reply] = replies
    assert reply[0] == WRITE_ACK
    assert [position for position, _ in named(reply).exceptions] == [0]
    assert reply[4:] == ([], 0)
    assert owner.held(b"new") == record


def test_a_merge_is_returned_to_an_owner_but_not_in_a_handover() -> None:
    world, owner, replies = _world()
    for place, asker in enumerate(("a", "nobody")):
        theirs = world.owners["a"].make(b"both%d" % place, b"one")
        owner.make(b"both%d" % place, b"another")
        _records(owner, [b"both%d" % place, theirs], asker=asker)
    third = owner.held(b"both0")
    assert third not in (None, theirs)
    assert [named(reply).payload for reply in replies] == [[b"both0", third], []]


def test_requested_records_are_served_in_order_and_counted() -> None:
    _, owner, replies = _world()
    _records(owner, [], [b"key1", b"gone", b"key2"])
    assert replies[0][4] == [b"key1", owner.held(b"key1"), b"key2", owner.held(b"key2")]
    assert replies[0][5] == 3
    for index in range(4):
        owner.make(b"large%d" % index, bytes(300_000))
    _records(owner, [], [b"large%d" % index for index in range(4)])
    assert replies[1][4][::2] == [b"large0"]
    assert replies[1][5] == 1


def test_an_incomparable_replica_serves_nothing() -> None:
    _, owner, replies = _world()
    owner.engine.stale |= BitMap([owner.partition(b"key1")])
    _records(owner, [], [b"key1"])
    assert replies[0][4:] == ([], 1)
    owner.engine.stale.clear()
    _records(owner, [], [b"key1"], asker="nobody")
    assert replies[1][4:] == ([], 1)


def test_ghosts_from_the_initiator_are_stored() -> None:
    _, owner, _ = _world()
    entry = Entry(77 << 50, 8, owner.now_ms - 5_000, 0, GHOST)
    before = owner.engine.replica.root(3)
    _records(owner, [], [], [[3, pack_entries([entry]), b""]])
    assert owner.engine.replica.root(3) == before ^ 8


def test_a_reply_waits_for_the_rate_limit() -> None:
    world, owner, replies = _world()
    pace = owner.anti_entropy.context.pace
    pace.moved(3 * pace.bytes_per_s, world.now_s)
    _compare(owner, [TOP], [_top(owner)])
    assert not replies
    due_s = owner.anti_entropy.answers.next_due_s()
    assert due_s > world.now_s
    owner.anti_entropy.answers.tick()
    assert not replies
    world.now_s = due_s + 0.01
    owner.anti_entropy.answers.tick()
    assert len(replies) == 1
    assert owner.anti_entropy.answers.next_due_s() == float("inf")


def test_a_node_that_shares_no_partition_learns_nothing() -> None:
    _, owner, replies = _world()
    message = (COMPARE, 7, owner.hybrid, owner.digest, _NO_STATE, b"", pack_numbers("I", [TOP]), pack_numbers("Q", [0]))
    owner.anti_entropy.handlers[COMPARE](1, "nobody", message)
    assert replies[0][4] == OTHER_SET

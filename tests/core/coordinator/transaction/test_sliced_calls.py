"""Large removals are done in parts: no turn is long, others are served in between, and the client is answered once."""

from typing import Any

import attrs
import pytest

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.wire.messages import BATCH, CALL, DONE, ERROR, RESULT
from dynacache.core.datatypes.removals import LOOKED_AT
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections.cells import CELL_BYTES, listed
from dynacache.core.versioning.collections.pages import PAGE_MEMBERS, unpack_page
from dynacache.core.versioning.collections.record import decode_collection, encode_collection, member_count
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest, Overloaded, TransactionTooLarge, UncertainError, error_from_code
from dynacache.types import Level
from tests.core.coordinator.transaction.collection_requests import KEY, NUMBERS, call
from tests.core.datatypes.large import pages_taken_apart
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

COUNT = 6_000
REMOVAL = [CALL, KEY, NUMBERS["sorted_set.remove_range"], [0, 5_000], Level.QUORUM, 900]


def filled(size: int = 3) -> FakeCluster:
    cluster = FakeCluster(size)
    entries = [part for number in range(COUNT) for part in (number, b"%d" % number)]
    assert call(cluster, "n1", "sorted_set.add", entries, level=Level.ALL) == COUNT
    return cluster


def begin(cluster: FakeCluster, request: list[Any]) -> int:
    """Send a request and return its id at once."""
    assert cluster.ask("n1", list(request), 0.0) is None
    return cluster.next_rid - 1


@pytest.mark.parametrize("size", [1, 3, 5])
def test_the_client_gets_the_total_and_all_replicas_agree(size: int) -> None:
    cluster = filled(size)
    for name, expected in (("n1", 5_000), (f"n{size}", 1_000)):
        reply = cluster.ask(name, list(REMOVAL), 1.0)
        assert (reply[0], reply.result) == (RESULT, expected)
    assert [len(replies) for replies in cluster.replies.values()] == [1] * len(cluster.replies)
    for name in cluster.nodes:
        assert call(cluster, name, "sorted_set.size", level=Level.ALL) == 0
        assert not cluster.nodes[name].updater.context.acknowledgements.awaited


def test_no_turn_decodes_many_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, counts = filled(), list[int]()
    call(cluster, "n1", "sorted_set.rank", b"1")
    with pages_taken_apart(monkeypatch) as taken:
        for node in cluster.nodes.values():

            def handle(*arguments: Any, node: Any = node) -> Any:
                before = len(taken)
                effects = type(node).handle(node, *arguments)
                counts.append(len(taken) - before)
                return effects

            monkeypatch.setattr(node, "handle", handle)
        assert cluster.ask("n1", list(REMOVAL), 1.0).result == 5_000
    assert max(counts) <= 4 * (2 * LOOKED_AT / PAGE_MEMBERS + 1)


def test_others_are_served_between_two_parts() -> None:
    cluster = filled()
    rid = begin(cluster, REMOVAL)
    cluster.run(0.003)
    assert cluster.ask("n1", set_message(b"other", b"\x01", payload_flags=0, level=Level.ONE), 0.0)[0] == DONE
    assert rid not in cluster.replies
    cluster.run(1.0)
    assert cluster.replies[rid][0].result == 5_000


def test_many_readers_of_as_many_large_collections_are_all_answered() -> None:
    cluster, keys = FakeCluster(1), [b"%d" % number for number in range(20)]
    entries = [part for number in range(4_000) for part in (number, b"%d" % number)]
    for key in keys:
        cluster.ask("n1", [CALL, key, NUMBERS["sorted_set.add"], [entries, 0]], 0.0)
    requests = [[CALL, key, NUMBERS["sorted_set.range"], [0, 1, False]] for key in keys]
    assert [reply.result for reply in cluster.ask_many("n1", requests, 1.0)] == [[b"0", 0.0]] * len(keys)


def test_an_undecodable_member_is_an_error_in_any_turn() -> None:
    cluster = filled(1)
    node, partition = cluster.nodes["n1"], cluster.partition(KEY)
    collection = decode_collection(cluster.record("n1", KEY) or b"")
    last = collection.pages.pages[-1]
    broken = {member: listed(cells)[0][:CELL_BYTES] + b"\xc1" for member, cells in unpack_page(last).items()}
    record = packed.wire(encode_collection(attrs.evolve(collection, pages=collection.pages.updated(broken)), 0))
    assert packed.is_well_formed(record), "what members hold is not looked into when a peer sends them"
    node.engine.store.remove(partition, KEY)
    node.engine.merge(partition, KEY, record, node.turn.now_ms)
    node.local.sorted_views = SortedViews.standalone()
    for request in (REMOVAL, [CALL, KEY, NUMBERS["sorted_set.rank"], [b"1", False]]):
        reply = cluster.ask("n1", list(request), 0.5)
        assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)
        assert "cannot be read" in reply.text


def test_a_timed_out_call_is_answered_and_dropped() -> None:
    cluster = filled(1)
    for request in (
        [*REMOVAL[:3], [0, 100], Level.ONE, 1],
        [CALL, KEY, NUMBERS["sorted_set.rank"], [b"1", False], 1, 1],
    ):
        cluster.nodes["n1"].local.sorted_views = SortedViews.standalone()
        reply = cluster.ask("n1", request, 0.1)
        assert (reply[0], reply.code) == (ERROR, Overloaded.code)
    assert not cluster.nodes["n1"].in_flight.pending
    assert call(cluster, "n1", "sorted_set.size") == COUNT


def test_an_interrupted_call_has_an_unknown_outcome() -> None:
    cluster = filled()
    cluster.pinned = True
    rid = begin(cluster, REMOVAL)
    cluster.run(0.004)
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    cluster.run(2.0)
    ((kind, _, code, _),) = cluster.replies[rid]
    assert kind == ERROR
    assert isinstance(error_from_code(code, ""), UncertainError)
    cluster.heal()
    cluster.run(2.0)
    assert 1_000 < call(cluster, "n2", "sorted_set.size", level=Level.ALL) < COUNT


def test_a_batch_refuses_what_cannot_be_done_at_once() -> None:
    cluster = filled()
    push = [CALL, KEY + b"list", NUMBERS["list.push_left"], [[b"x"] * COUNT]]
    reply = cluster.ask("n1", [BATCH, [*[push] * 7, [*push[:2], NUMBERS["list.trim"], [0, ITEMS_LIMIT + 1]]]], 0.5)
    assert (reply[0], reply.code) == (ERROR, TransactionTooLarge.code)
    assert "outside the transaction" in reply.text
    assert cluster.holders(push[1]) == []
    assert cluster.ask("n1", [BATCH, [REMOVAL[:4]]], 0.5).answers == [[RESULT, 5_000]]
    assert [member_count(cluster.record(name, KEY)) for name in cluster.nodes] == [1_000] * 3

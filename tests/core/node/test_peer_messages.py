"""Dispatch of peer messages, and the handling of unknown, malformed and late ones."""

from dynacache.common.wire.messages import BIRTH, DELETE, DONE, ERROR, GET, SET, VALUE
from dynacache.core.events import Close, Note
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import PEER_MESSAGES, set_message


def test_every_kind_of_peer_message_has_a_handler() -> None:
    kinds = set(FakeCluster(1).nodes["n1"].peer_messages.handlers)
    assert kinds == PEER_MESSAGES | {BIRTH}


def test_a_client_request_on_a_peer_connection_is_logged_and_closes_it() -> None:
    cluster = FakeCluster(3)
    node = cluster.nodes["n1"]
    inbound = cluster.inbound("n1", "n2")
    effects = node.handle(cluster.instant("n1"), [(inbound, [[SET, 1, b"key", 1, b"value"]])])
    assert [each.connection for each in effects.others if isinstance(each, Close)] == [inbound]
    (note,) = [each for each in effects.others if isinstance(each, Note) and each.event == "message.malformed"]
    assert note.fields["peer"] == "n2"
    assert str(SET) in note.fields["reason"]


def test_a_late_forwarded_request_does_not_undo_newer_writes() -> None:
    cluster = FakeCluster(5)
    owners = cluster.owners(b"key")
    outsider = min(set(cluster.nodes) - set(owners))
    cluster.paused = {owners[0]}
    assert cluster.ask(outsider, [DELETE, b"key", Level.QUORUM, 1_000], 2.0)[0] == ERROR
    cluster.run(4.0)
    assert cluster.ask(owners[1], set_message(b"key", b"value", level=Level.QUORUM, timeout_ms=1_000), 1.0)[0] == DONE
    cluster.paused = set()
    cluster.run(5.0)
    assert cluster.nodes[owners[0]].counters.old_messages > 0
    assert [cluster.ask(name, [GET, b"key", Level.ALL])[0] for name in owners] == [VALUE] * 3

"""Counting messages between nodes, and refusing fields that no row declares."""

from typing import Any

import pytest

from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import FORWARD_REPLY, PONG, TABLE, VALUE, WRITE
from dynacache.core.node.peers.members import Members
from sim.options import Options
from sim.world.connections import Connection
from sim.world.heap import Heap
from sim.world.recorder import Recorder
from sim.world.traffic import count_messages, require_declared
from sim.world.world import World


def test_messages_are_counted_by_name_unless_a_client_gets_them() -> None:
    recorder = Recorder(Heap())
    end: Any = None
    for name in ("peer", "client"):
        connection = Connection(1, end, None, True, None, FrameReader(), name=name)
        count_messages(recorder, connection, [[WRITE, 1], [WRITE, 2], [VALUE, 3]])
    count_messages(recorder, None, [[WRITE, 1]])
    assert recorder.messages == {"WRITE": 2, "OTHER": 1}


def test_a_node_that_sends_an_undeclared_field_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    declared = Members.table_message
    monkeypatch.setattr(Members, "table_message", lambda members: (*declared(members), "new"))
    world = World(Options(seed=3, nodes=3, clients=1))
    world.begin()
    with pytest.raises(AssertionError, match=f"message {TABLE} is longer than its row"):
        world.advance(10.0)


def test_forwarded_replies_are_checked_too() -> None:
    require_declared([[FORWARD_REPLY, 0, [[PONG, 1]]]])
    with pytest.raises(AssertionError, match=f"message {PONG} is longer"):
        require_declared([[FORWARD_REPLY, 0, [[PONG, 1, "new"]]]])

"""A relayed get goes to the next owner if the first one fails. Each test damages a cluster of its own."""

import socket

import pytest

from dynacache.common.parsing import format_address
from tests.server.compiled.gateways import gateways
from tests.server.compiled.remote import PROTOCOLS, Remote


@pytest.mark.parametrize("fault", ["lost link", "pause"])
def test_the_next_owner_answers(fault):
    with gateways(4) as nodes:
        callers = [Remote(nodes, protocol) for protocol in PROTOCOLS]
        hits = [each.ask(each.get(each.key)) for each in callers]
        for each in callers:
            each.begin()
        if fault == "lost link":
            link = callers[0].link
            link.ended = lambda _: None  # the task that would reconnect does not run
            link.socket.shutdown(socket.SHUT_RDWR)
        else:
            nodes.wait(1.5)
        assert [each.receive() for each in callers] == hits
        assert [each.end() for each in callers] == [b"", b""], "a late reply is dropped"
        assert all(each.holds_nothing() for each in callers)


def test_gets_are_answered_throughout_a_drain_of_their_owner():
    with gateways(4) as nodes:
        callers = [Remote(nodes, protocol) for protocol in PROTOCOLS]
        hits = [each.ask(each.get(each.key)) for each in callers]
        owner = callers[0].owner
        name = owner.node.cluster.node_id
        nodes.cache.command("drain", {"node": name}, address=format_address(*owner.loop.listener.address))
        for _ in range(25):
            assert [each.ask(each.get(each.key)) for each in callers] == hits
            nodes.wait(0.04)
        assert nodes.route(callers[0].key).first != name
        assert not any(each.needed_turn for each in callers)

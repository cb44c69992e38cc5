"""A relayed get goes to the next owner if the first one fails. Each test damages a cluster of its own."""

import socket

import pytest

from tests.compiled.gateways import gateways
from tests.compiled.remote import PROTOCOLS, Remote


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

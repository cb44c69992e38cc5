"""A client that reads is not stalled, even while its socket reports no room."""

import socket
import sys

import pytest

from dynacache.common.entropy import monotonic_now
from dynacache.config import NetworkConfig
from dynacache.core.admission.core import Admission
from dynacache.core.events import NATIVE_ROUTING
from dynacache.server.transport import Transport
from tests.server.pairs import never, quiet

BUDGET = 1_000_000


@pytest.mark.parametrize("limit", ["buffers", "closing", "idle"])
def test_a_reader_is_disconnected_only_when_it_stops(limit, monkeypatch):
    now_s = monotonic_now()
    monkeypatch.setattr("dynacache.server.transport.monotonic_now", lambda: now_s)
    transport = Transport(NetworkConfig(port=0), never, quiet)
    admission = Admission(transport, BUDGET)
    pairs = [socket.socketpair() for _ in range(3)]
    for ours, _ in pairs:
        ours.setblocking(False)
        transport.open_dialect(transport.adopt(ours, None), NATIVE_ROUTING, is_stranger=False)
    reader, waiter, holder = transport.by_number.values()
    transport.send(reader, bytes(4 * BUDGET))
    admission.sent(reader, [], 0)
    admission.admit_reply(waiter, BUDGET // 10, lambda: None)
    admission.offer(waiter, [], 0, now_s)
    admission.reserve_for_gateway(holder, BUDGET // 8)  # the reader alone could not keep the other one waiting
    if limit == "closing":
        transport.close(reader)
    check = admission.resume if limit == "buffers" else transport.sweep

    def is_served():
        return reader.number in transport.by_number and reader.error is None

    for _ in range(3):
        now_s += transport.network.idle_timeout_s + 1
        pairs[0][1].recv(50_000)
        if sys.platform != "linux":  # other systems report room at once
            transport.flush(reader)
        check(now_s)
        assert is_served()
    check(now_s + transport.network.idle_timeout_s + 1)
    assert not is_served()
    transport.close_everything()
    for _, theirs in pairs:
        theirs.close()


def test_one_slow_download_leaves_room_for_another_large_reply_but_not_for_a_third(monkeypatch):
    now_s = monotonic_now()
    monkeypatch.setattr("dynacache.server.transport.monotonic_now", lambda: now_s)
    transport = Transport(NetworkConfig(port=0), never, quiet)
    admission = Admission(transport, BUDGET)
    pairs = [socket.socketpair() for _ in range(3)]
    admitted = []
    for ours, _ in pairs:
        ours.setblocking(False)
        reader = transport.adopt(ours, None)
        transport.open_dialect(reader, NATIVE_ROUTING, is_stranger=False)
        admission.admit_reply(reader, BUDGET, lambda: None)
        admission.offer(reader, [], 0, now_s)
        now_s += 0.2
        admission.resume(now_s)
        admitted.append(admission.admit_reply(reader, BUDGET, lambda: None))
        if admitted[-1]:
            transport.send(reader, bytes(BUDGET))
            admission.sent(reader, [], 0)
    assert admitted == [True, True, False]
    assert not admission.disconnected
    transport.close_everything()
    for _, theirs in pairs:
        theirs.close()

"""The short path of a lone call sends the same bytes, and ends in the same way, as the general path."""

import math
import socket
import threading

import pytest

from dynacache import Client
from dynacache.client.io.blocking.fan_out import FanOut
from dynacache.client.io.blocking.link import BlockingLink, attempt, exchange
from dynacache.client.io.host import THIS_MACHINE
from dynacache.client.protocol import needs_stamp
from dynacache.client.retries import first_timeout_ms
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import ERROR, PONG, TIME
from tests.client.fake_peer import FakePeer

REPLY, PUSH = frame_of_messages([[PONG, 1]]), frame_of_messages([[TIME, 0, 9_000_000]])
STREAMS = {  # what was read before the call, and what arrives after it
    "reply": (b"", REPLY),
    "push first": (b"", PUSH + REPLY),
    "push in the same frame": (b"", frame_of_messages([[PONG, 1], [TIME, 0, 9_000_000]])),
    "half a push before": (PUSH[:6], PUSH[6:] + REPLY),
    "reply inside another frame": (frame_of_messages([[PONG, 7, REPLY]])[: -len(REPLY)], REPLY),
    "large reply": (b"", frame_of_messages([[PONG, 1, bytes(100_000)]])),
    "other id": (b"", frame_of_messages([[PONG, 7]])),
    "integer keys": (b"", frame_of_messages([[PONG, 1, {1: 2}]])),
    "list as a key": (b"", b"\0\0\0\7\x91\x93\1\1\x81\x90\1"),
    "extension": (b"", b"\0\0\0\7\x91\x93\1\1\xd4\1\1"),
    "no kind": (b"", frame_of_messages([["pong", 1]])),
    "no id": (b"", frame_of_messages([[PONG]])),
    "error": (b"", frame_of_messages([[ERROR, 1, 1, "no"]])),
    "float as a kind": (b"", frame_of_messages([[float(PONG), 1]])),
    "no list": (b"", b"\0\0\0\1\1"),
    "wrong length": (b"", b"\0\0\1" + REPLY[3:]),
    "refusal": (b"", frame_of_messages([[ERROR, 0, 1, "no"]])),
    "malformed": (b"", b"\0\0\0\1\xc1"),
    "cut off": (b"", REPLY[:-1]),
    "closed": (b"", b""),
}


def submitted(link, call, now_s):
    attempt({link: [call]}, now_s)


def put_timeout(link, call):
    if call.timeout_position:
        call.message[call.timeout_position] = first_timeout_ms(link.settings.policy, 5, None, call.repeatable)


def alone(link, call, now_s):
    put_timeout(link, call)
    assert link.send_frame(link.protocol.frame_alone(call.message, now_s))
    data = link.read()
    call.reply = link.protocol.reply_alone(data)
    if call.reply is None:
        link.expect(call, now_s)
        link.take(data)
        exchange([link])


def fanned_out(link, call, now_s):
    put_timeout(link, call)
    fan_out = FanOut([call.message], now_s)
    fan_out.send([link], [[0]], needs_stamp(call.message))
    if fan_out.collect(0):
        [call.reply] = fan_out.replies
    else:
        fan_out.hand_over([call])
        exchange([link])


def outcome(build, before, after, send):
    peer, (near, far) = FakePeer.greeted(), socket.socketpair()
    with near, far, Client("127.0.0.1:1", lazy=True) as client:
        peer.now_s = 100.0
        peer.answer((TIME, 0, 5_000_000))
        peer.protocol.receive(before, 100.0)
        router, call = client.pool.router, build(client.requests)
        link = BlockingLink(router.seeds[0], client.pool.settings, router, threading.RLock())
        link.protocol, link.sock, link.ready, link.advance_s = peer.protocol, near, True, math.inf
        link.changed()
        near.setblocking(False)
        far.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 128 * 1024)  # On macOS a pair holds only 8 KiB.
        near.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
        far.sendall(after)
        far.shutdown(socket.SHUT_WR)
        call.deadline_s = THIS_MACHINE.monotonic() + 5
        send(link, call, THIS_MACHINE.monotonic())
        return far.recv(1000), call.reply, repr(call.error), repr(link.failure), peer.protocol.node_ahead_ms


@pytest.mark.parametrize("stream", STREAMS)
@pytest.mark.parametrize("now_s", [101.0, 200.0], ids=["clock known", "clock due"])
@pytest.mark.parametrize("send", [alone, fanned_out])
def test_a_lone_call_equals_a_submitted_one(send, stream, now_s, monkeypatch):
    monkeypatch.setattr(THIS_MACHINE, "monotonic", lambda: now_s)
    for build in (lambda r: r.get("k"), lambda r: r.increment("k"), lambda r: r.ping()):
        assert outcome(build, *STREAMS[stream], send) == outcome(build, *STREAMS[stream], submitted)

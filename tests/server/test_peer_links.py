"""Peer links connect, reconnect with backoff and close, and the core is notified."""

import random
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace

import attrs
import pytest
import trio

from dynacache.common.entropy import draw_nonce, monotonic_now
from dynacache.common.wire.deadlines import LINK_SILENCE_LIMIT_S
from dynacache.common.wire.handshake import Initiator
from dynacache.common.wire.messages import DONE, GET
from dynacache.config import NetworkConfig
from dynacache.core.events import Connected, Disconnected, Effects, Note
from dynacache.errors import ConnectionLost
from dynacache.server.access import Access
from dynacache.server.peer_links import BACKOFF_FIRST_S, BACKOFF_LIMIT_S, PeerLinks, backoff_s
from dynacache.types import Role
from tests.server.harness import CLUSTER, Bench, running_loop
from tests.server.ports import free_port


@attrs.define
class Dialling:
    bench: Bench
    links: PeerLinks
    notes: list[Note]

    def use_secrets(self, *secrets):
        accept(self.bench, *secrets)
        self.links.follow_credentials()


@asynccontextmanager
async def dialling(secret: str | None = None) -> AsyncIterator[Dialling]:
    """A loop that dials others, as node ``a``."""
    notes: list[Note] = []
    async with running_loop() as bench, trio.open_nursery() as nursery:
        access = bench.loop.transport.access
        accept(bench, *filter(None, [secret]))

        def initiator(role: Role) -> Initiator:
            return Initiator(role, CLUSTER, "a", access.secret, draw_nonce())

        links = PeerLinks(bench.loop, nursery, initiator, notes.append, random.Random(1))
        yield Dialling(bench, links, notes)
        nursery.cancel_scope.cancel()


def roles_of(bench: Bench) -> set[Role]:
    return {item.role for item in bench.core.inputs_of(Connected)}


async def test_two_links_to_each_peer() -> None:
    async with running_loop() as peer, dialling() as here:
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: roles_of(here.bench) == {Role.PEER, Role.BULK})
        for item in here.bench.core.inputs_of(Connected):
            assert (item.node_id, item.outbound) == ("node", True)
        await peer.until(lambda: roles_of(peer) == {Role.PEER, Role.BULK})
        assert {item.node_id for item in peer.core.inputs_of(Connected)} == {"a"}
        here.links.connect("node", peer.address)
        await trio.sleep(0.05)
        assert len(peer.core.inputs_of(Connected)) == 2


async def test_a_silent_link_is_closed_before_tcp_would_retransmit() -> None:
    async with running_loop() as peer, dialling() as here:
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: roles_of(here.bench) == {Role.PEER, Role.BULK})
        option = getattr(socket, "TCP_USER_TIMEOUT", None)
        for connection in here.bench.loop.transport.by_number.values():
            if connection.outbound and option is not None:
                limit_ms = connection.socket.getsockopt(socket.IPPROTO_TCP, option)
                assert limit_ms == LINK_SILENCE_LIMIT_S * 1000


async def test_messages_travel_both_ways() -> None:
    async with running_loop() as peer, dialling() as here:
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: here.bench.core.inputs_of(Connected))
        connection = here.bench.loop.transport.by_number[here.bench.core.inputs_of(Connected)[0].connection]
        here.bench.core.answer = lambda _: []
        effects = Effects()
        effects.send(connection.number, [GET, 5, b"k"])
        here.bench.do(effects)
        await here.bench.until(lambda: here.bench.core.received)
        assert here.bench.core.received == [(connection.number, [[DONE, 5, True]])]


async def test_a_broken_link_is_reported_and_comes_back() -> None:
    async with running_loop() as peer, dialling() as here:
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Connected)) == 2)
        await peer.until(lambda: len(peer.core.inputs_of(Connected)) == 2)
        for connection in list(peer.loop.transport.by_number.values()):
            peer.loop.transport.lose(connection)
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Connected)) == 4)
        first = {item.connection for item in here.bench.core.inputs_of(Connected)[:2]}
        assert {item.connection for item in here.bench.core.inputs_of(Disconnected)} == first


async def test_an_unreachable_peer_is_reported_and_logged_once() -> None:
    async with dialling() as here:
        here.links.connect("node", ("127.0.0.1", free_port()))
        await here.bench.until(lambda: len(here.notes) >= 2 and len(here.bench.core.inputs_of(Disconnected)) >= 3)
        assert set(here.bench.core.inputs_of(Disconnected)) == {Disconnected(0, "node")}
        assert [note.event for note in here.notes] == ["peer.unreachable"] * 2
        assert {note.fields["role"] for note in here.notes} == {"peer", "bulk"}


async def test_another_node_at_the_address_is_refused() -> None:
    async with running_loop() as peer, dialling() as here:
        here.links.connect("b", peer.address)
        await here.bench.until(lambda: here.bench.core.inputs_of(Disconnected))
        assert here.bench.core.inputs_of(Connected) == []
        assert "found 'node'" in here.notes[0].fields["reason"]


async def test_a_wrong_secret_is_logged_and_retried() -> None:
    async with running_loop(secret="right") as peer, dialling("wrong") as here:
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Disconnected)) >= 2)
        assert "secret" in here.notes[0].fields["reason"]


@asynccontextmanager
async def linked_with_the_old_secret():
    async with running_loop(secret="old") as peer, dialling("old") as here:
        accept(peer, "old")
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Connected)) == 2)
        yield peer, here


def accept(peer, *secrets):
    peer.loop.transport.access.secrets = secrets
    peer.loop.transport.access.apply()


async def test_a_new_secret_replaces_the_connections_before_the_old_ones_close(monkeypatch) -> None:
    monkeypatch.setattr("dynacache.server.peer_links.RETIREMENT_S", 0.05)
    async with linked_with_the_old_secret() as (peer, here):
        core = here.bench.core
        accept(peer, "old", "new")
        here.use_secrets("new", "old")
        await here.bench.until(lambda: len(core.inputs_of(Disconnected)) == 2)
        for role in (Role.PEER, Role.BULK):
            old, new = (item for item in core.inputs_of(Connected) if item.role is role)
            assert core.inputs.index(new) < core.inputs.index(Disconnected(old.connection, "node"))
        await peer.until(lambda: len(peer.loop.transport.by_number) == 2)
        accept(peer, "new")
        peer.loop.transport.sweep(monotonic_now())
        assert (len(peer.core.inputs_of(Disconnected)), peer.loop.transport.inputs, here.notes) == (2, [], [])


async def test_a_refused_renewal_keeps_the_old_connections_and_is_retried(monkeypatch) -> None:
    monkeypatch.setattr("dynacache.server.peer_links.BACKOFF_LIMIT_S", 0.02)
    async with linked_with_the_old_secret() as (peer, here):
        here.use_secrets("new", "old")
        await peer.until(lambda: peer.loop.transport.traffic.accepted > 8 and len(here.notes) >= 2)
        assert [note.event for note in here.notes] == ["peer.renewal_failed"] * 2
        assert here.bench.core.inputs_of(Disconnected) == []
        accept(peer, "old", "new")
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Connected)) == 4)


@pytest.mark.parametrize("is_renewed", [False, True])
async def test_connections_with_a_withdrawn_secret_close_although_the_peer_keeps_them(is_renewed, monkeypatch) -> None:
    monkeypatch.setattr("dynacache.server.peer_links.GRACE_S", 0.05)
    async with linked_with_the_old_secret() as (peer, here):
        first = {Disconnected(item.connection, "node") for item in here.bench.core.inputs_of(Connected)}
        accept(peer, "old", "new" if is_renewed else "another")
        here.use_secrets("new")
        await here.bench.until(lambda: first <= set(here.bench.core.inputs_of(Disconnected)))
        assert len(here.bench.core.inputs_of(Connected)) == (4 if is_renewed else 2)


async def test_disconnect_closes_the_links_and_stops_reconnecting() -> None:
    async with running_loop() as peer, dialling() as here:
        here.links.connect("node", peer.address)
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Connected)) == 2)
        await peer.until(lambda: len(peer.core.inputs_of(Connected)) == 2)
        here.links.disconnect("node")
        here.links.disconnect("node")
        await peer.until(lambda: len(peer.core.inputs_of(Disconnected)) == 2)
        await here.bench.until(lambda: len(here.bench.core.inputs_of(Disconnected)) == 2)
        await trio.sleep(2 * BACKOFF_FIRST_S)
        assert len(peer.core.inputs_of(Connected)) == 2
        assert len(here.bench.core.inputs_of(Disconnected)) == 2


async def test_a_new_address_replaces_the_old_one() -> None:
    async with running_loop() as old, running_loop() as new, dialling() as here:
        here.links.connect("node", old.address)
        await old.until(lambda: len(old.core.inputs_of(Connected)) == 2)
        here.links.connect("node", new.address)
        await new.until(lambda: len(new.core.inputs_of(Connected)) == 2)
        await old.until(lambda: len(old.core.inputs_of(Disconnected)) == 2)


async def say_nothing(_: trio.SocketStream) -> None:
    await trio.sleep_forever()


async def test_a_silent_acceptor_is_given_up() -> None:
    network = NetworkConfig(port=0, hello_timeout_s=0.1)
    async with trio.open_nursery() as nursery:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, say_nothing, [listener])
        async with running_loop(network) as bench, trio.open_nursery() as inner:
            links = PeerLinks(
                bench.loop,
                inner,
                lambda role: Initiator(role, CLUSTER, "a", None, draw_nonce()),
                lambda _: None,
                random.Random(1),
            )
            links.connect("b", listener.socket.getsockname())
            await bench.until(lambda: bench.core.inputs_of(Disconnected))
            inner.cancel_scope.cancel()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("failures", [0, 1, 5, 100])
def test_backoff_grows_to_its_cap(failures: int) -> None:
    waits = [backoff_s(failures, random.Random(seed)) for seed in range(50)]
    full_s = min(BACKOFF_LIMIT_S, BACKOFF_FIRST_S * 2**failures)
    assert full_s / 2 <= min(waits) < max(waits) <= full_s


async def test_dead_peers_share_one_budget_until_one_returns(monkeypatch, autojump_clock) -> None:
    attempts = []
    adopted = []
    is_healed = False

    async def dial(address):
        attempts.append(address)
        await trio.sleep(0.001)
        if not is_healed:
            raise ConnectionLost("refused")
        return SimpleNamespace(socket=socket.socket())

    def adopt(connected, *_):
        connected.close()
        adopted.append(connected)
        return SimpleNamespace(node_id=None)

    transport = SimpleNamespace(access=Access(lambda _: None), adopt=adopt)
    loop = SimpleNamespace(transport=transport, add_input=lambda _: None)
    async with trio.open_nursery() as nursery:
        links = PeerLinks(loop, nursery, lambda _: None, lambda _: None, random.Random(1), dial=dial)
        for port in range(30):
            links.connect(f"n{port}", ("dead", port))
        await trio.sleep(5)
        attempts.clear()
        await trio.sleep(60)
        assert len(set(attempts)) == 30
        assert len(attempts) <= 121
        is_healed = True
        await trio.sleep(1)
        assert len(adopted) == 60
        nursery.cancel_scope.cancel()

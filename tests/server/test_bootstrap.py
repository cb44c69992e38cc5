"""Bootstrap over real connections: founding, joining, refusals, and requests that arrive meanwhile."""

import attrs
import pytest
import trio

from dynacache.common.wire.messages import BIRTH, ERROR, GET, TABLE
from dynacache.core.cluster.bootstrap.outcome import BootstrapOutcome, Failed, Founded, Joined
from dynacache.errors import (
    AuthenticationFailed,
    ClusterMismatch,
    NotReady,
    SeedsUnreachable,
    VersionMismatch,
    error_from_code,
)
from dynacache.types import Role
from tests.server.harness import Bench, ScriptedCore, calling, until
from tests.server.ports import free_port
from tests.server.starting import Wish, starting


async def test_a_sole_founder_founds_at_once() -> None:
    async with starting(Wish("a", founders=1)) as node:
        with trio.fail_after(30):
            assert isinstance(await node.outcome(), Founded)


async def test_two_founders_find_each_other() -> None:
    async with starting(Wish("a", founders=2)) as one, starting(Wish("b", founders=2, seeds=(one.address,))) as other:
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(one.outcome)
                nursery.start_soon(other.outcome)
        (first,), (second,) = one.outcomes, other.outcomes
        assert isinstance(first, Founded)
        assert isinstance(second, Founded)
        assert first.record == second.record


async def test_a_later_node_joins() -> None:
    async with starting(Wish("a", founders=1)) as founder:
        born = await founder.outcome()
        assert isinstance(born, Founded)
        async with starting(Wish("b", seeds=(founder.address,))) as later:
            with trio.fail_after(30):
                joined = await later.outcome()
            assert isinstance(joined, Joined)
            assert joined.record == born.record


async def test_unreachable_seeds_fail_the_start() -> None:
    port = free_port()
    async with starting(Wish("a", seeds=(("127.0.0.1", port),), join_timeout_s=0.3)) as node:
        with trio.fail_after(30):
            outcome = await node.outcome()
        assert isinstance(outcome, Failed)
        assert isinstance(outcome.error, SeedsUnreachable)
        assert f"127.0.0.1:{port} cannot connect" in str(outcome.error)


async def refused(founder: Wish, later: Wish) -> BootstrapOutcome:
    """The outcome of a node whose only seed refuses it."""
    async with starting(founder) as one:
        await one.outcome()
        async with starting(attrs.evolve(later, seeds=(one.address,))) as other:
            with trio.fail_after(30):
                return await other.outcome()


async def test_a_wrong_secret_fails_the_start_at_once() -> None:
    outcome = await refused(Wish("a", founders=1, secret="right"), Wish("b", secret="wrong"))
    assert isinstance(outcome, Failed)
    assert isinstance(outcome.error, AuthenticationFailed)


async def test_no_common_version_fails_the_start_at_once() -> None:
    outcome = await refused(Wish("a", founders=1), Wish("b", versions=(98, 99)))
    assert isinstance(outcome, Failed)
    assert isinstance(outcome.error, VersionMismatch)
    assert "98 to 99" in str(outcome.error)


async def test_another_cluster_fails_the_start_at_once() -> None:
    outcome = await refused(Wish("a", founders=1), Wish("b", cluster_id=b"x" * 16))
    assert isinstance(outcome, Failed)
    assert isinstance(outcome.error, ClusterMismatch)


async def test_one_newcomer_with_a_wrong_secret_does_not_stop_the_others() -> None:
    right = Wish("a", founders=1, secret="right")
    async with starting(right) as one, starting(Wish("x", founders=2, secret="wrong")) as wrong:
        await one.outcome()
        seeds = (wrong.address, one.address)
        async with starting(Wish("b", seeds=seeds, secret="right")) as other:
            with trio.fail_after(30):
                assert isinstance(await other.outcome(), Joined)


async def test_requests_during_bootstrap() -> None:
    async with starting(Wish("a", founders=2)) as node:
        bench = Bench(node.loop, ScriptedCore(), node.address)
        async with calling(bench) as client:
            await client.send([GET, 7, b"k"], [BIRTH, {}])
            first, second = await client.receive(2)
            assert first[:2] == [ERROR, 7]
            assert isinstance(error_from_code(first[2], first[3]), NotReady)
            assert second[:2] == [ERROR, 0]
        async with calling(bench, Role.PEER) as peer:
            await peer.send([BIRTH, {"odd": 1}], [BIRTH])
            assert [message[0] for message in await peer.receive(2)] == [BIRTH, BIRTH]
        async with calling(bench, Role.PEER) as peer:
            await peer.send([TABLE, 1, []])
            assert await peer.closed()


async def test_waiting_is_logged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynacache.server.bootstrap.WAITING_NOTE_INTERVAL_S", 0.05)
    async with starting(Wish("a", founders=2)) as node:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.outcome)
            await until(lambda: node.notes)
            nursery.cancel_scope.cancel()
        assert node.outcomes == []
        assert node.notes[0].event == "birth.waiting"
        assert "1 of 2" in node.notes[0].fields["reason"]

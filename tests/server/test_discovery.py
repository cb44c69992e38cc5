"""Bootstrap through one DNS name with many addresses."""

import socket
from contextlib import AsyncExitStack

import pytest
import trio

from dynacache.cli.harness.processes import free_ports
from dynacache.core.cluster.bootstrap.messages import decode
from dynacache.core.cluster.bootstrap.outcome import Failed, Founded, Joined
from dynacache.errors import AuthenticationFailed, ConnectionLost
from dynacache.server.discovery import Discovery
from tests.server.harness import until
from tests.server.starting import Wish, starting

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


class Service:
    """A name server that knows one name, and the nodes behind it."""

    def __init__(self):
        self.hosts, (self.port,) = [], free_ports(1)

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):
        if not self.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (each, port or 0)) for each in self.hosts]

    def node(self, index, founders=None, secret=None):
        wish = Wish(f"n{index}", founders, (("cache.test", self.port),), secret)
        return starting(wish, (HOSTS[index], self.port))


@pytest.fixture
async def service():
    try:
        socket.create_server((HOSTS[-1], 0)).close()
    except OSError:
        pytest.skip(f"{HOSTS[-1]} is not a local address")
    trio.socket.set_custom_hostname_resolver(made := Service())
    return made


@pytest.mark.slow
async def test_founders_find_each_other_as_their_addresses_appear(service):
    async with AsyncExitStack() as stack:
        nodes = [await stack.enter_async_context(service.node(index, founders=3)) for index in range(3)]
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(node.outcome)
                for host in HOSTS:
                    await trio.sleep(0.2)
                    service.hosts.append(host)
    assert all(isinstance(node.bootstrap.outcome, Founded) for node in nodes)
    assert len({node.bootstrap.cluster_id for node in nodes}) == 1


async def test_one_member_is_enough_to_join(service):
    service.hosts = HOSTS[:1]
    async with service.node(0, founders=1) as founder, service.node(2, founders=1) as later:
        with trio.fail_after(30):
            await founder.outcome()
            service.hosts = HOSTS[::-1]
            assert isinstance(await later.outcome(), Joined)


async def test_a_founder_waits_for_a_silent_address(service):
    service.hosts = HOSTS[:2]
    async with service.node(0, founders=1) as node:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.outcome)
            await trio.sleep(1)  # time to found a cluster by mistake
            await until(lambda: "no answer from: cache.test" in node.bootstrap.waiting())
            nursery.cancel_scope.cancel()
        assert node.outcomes == []


async def test_addresses_need_not_answer_at_the_same_time(service):
    service.hosts = HOSTS
    async with service.node(0, founders=1) as node:
        discovery = Discovery(node.bootstrap, node.driver.initiator, lambda: None)
        (question,) = node.bootstrap.tick(0.0)
        async with service.node(1):
            with pytest.raises(ConnectionLost, match=HOSTS[2]):
                await discovery.ask(question)
        async with service.node(2):
            assert {decode(reply).node_id for reply in await discovery.ask(question)} == {"n0", "n1", "n2"}


async def test_a_wrong_secret_fails_the_start(service):
    service.hosts = HOSTS[:2]
    async with service.node(0, founders=2, secret="right"), service.node(1, secret="wrong") as node:
        with trio.fail_after(30):
            outcome = await node.outcome()
    assert isinstance(outcome, Failed)
    assert isinstance(outcome.error, AuthenticationFailed)

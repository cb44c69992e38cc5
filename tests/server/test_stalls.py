"""A node that continues after a stall learns that it has missed writes before it answers a read."""

import socket
from unittest.mock import patch

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.placement.partitions import partition_of_key
from dynacache.core.node.direct.reads import GOSSIP_AGE_S
from dynacache.server.poller import READABLE
from tests.server import lockstep
from tests.server.gateway.services import serve_all_protocols

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_compiled", [False, True])
def test_a_read_gets_the_acknowledged_value_although_no_peer_is_read_before_it(is_compiled):
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep() as (cluster, cache):
        stalled, coordinator, _ = cluster.servers
        view = coordinator.node.cluster
        keys = (b"k%d" % number for number in range(100))
        key = next(key for key in keys if view.routes.route(partition_of_key(key, view.partition_shift)).leads)
        cache.set(key, b"old", level="all")
        with socket.create_connection(stalled.services[1].address, 30) as redis:
            redis.sendall(encode_command(b"PING"))
            cluster.settle()
            assert redis.recv(100) == b"+PONG\r\n"
            if is_compiled:
                cluster.use_compiled_loops()
            loop = stalled.loop
            (client,) = (each for each in loop.transport.by_number.values() if each.dialect is not None)

            compiled_loops = cluster.compiled_loops[1:]
            with patch.multiple(cluster, servers=cluster.servers[1:], compiled_loops=compiled_loops):
                cache.set(key, b"new")
            coordinator.node.members.send_lag_notice(stalled.node.cluster.node_id)
            coordinator.loop.gossip.send(coordinator.node.turn.effects.datagrams)
            redis.sendall(encode_command(b"GET", key))

            # Its poll had found only the client when it stalled.
            others = [each.descriptor for each in loop.transport.by_number.values() if each is not client]
            others.append(loop.gossip.descriptor)
            for descriptor in others:
                loop.transport.poller.modify(descriptor, 0)
            loop.gossip_due_s = 0.0
            cluster.stall_s = 2 * GOSSIP_AGE_S
            cluster.pump()
            for descriptor in others:
                loop.transport.poller.modify(descriptor, READABLE)
            cluster.settle()
            assert redis.recv(100) == b"$3\r\nnew\r\n"

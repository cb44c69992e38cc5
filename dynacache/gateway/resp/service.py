"""The Redis listener of one node, and what its commands may ask of the node."""

import os
from collections.abc import Callable, Sequence
from typing import Final

import trio

from dynacache.cluster.placement.partitions import partition_of_key, partitions_of
from dynacache.coordinator.push.channels import Channels
from dynacache.coordinator.quorum.tally import required_answers
from dynacache.entropy import draw_random, monotonic_now, wall_ms_now
from dynacache.errors import AuthenticationFailed, NotReady
from dynacache.events import Message, Note
from dynacache.gateway.resp.client import Client, Shared
from dynacache.gateway.resp.commands.connection import REDIS_VERSION
from dynacache.gateway.resp.connections import RespListener
from dynacache.gateway.resp.lua.scripts import Scripts
from dynacache.gateway.resp.mapping import DATABASES, namespace_of_database
from dynacache.gateway.resp.subscriptions import Change, Subscriptions
from dynacache.gateway.security import local_client
from dynacache.namespaces.names import prefix
from dynacache.node import Node
from dynacache.node.admin.keyspace import estimate
from dynacache.parsing import format_address
from dynacache.server.listener import Listener, bind_stream
from dynacache.server.memory import ResidentMemory
from dynacache.server.server import Server
from dynacache.storage.memory.workspace import Workspace
from dynacache.types import Level
from dynacache.wire.messages import LISTEN

_STARTING: Final = "this node has not joined a cluster yet"


class RespService:
    """A `Service`, and the `Host` of its sessions."""

    def __init__(self, server: Server) -> None:
        """Listen. Raises AddressInUse."""
        config, loop = server.config, server.loop
        self._server, self._started_s = server, monotonic_now()
        socket = Listener(bind_stream(config.resp.host or config.network.host, config.resp.port or 0))
        self.address = socket.address
        limit_bytes = loop.transport.request_limit_bytes
        reply_limit_bytes = max(limit_bytes, loop.buffer_bytes)
        self._shared = Shared(self, draw_random(), limit_bytes, reply_limit_bytes, config.memory.value_limit_bytes)
        self._listener = RespListener(loop, socket, self._shared)
        self._subscriptions: Subscriptions | None = None
        server.is_pinned = self._shared.is_pinned
        loop.admission.has_claimed = self._shared.has_claimed
        loop.admission.is_gathering = self._listener.is_gathering
        server.unrepeated = self._shared.clients  # a session never sends a SET twice
        server.log.write(Note("resp.listening", {"url": f"redis://{format_address(*self.address)}"}))

    async def run(self) -> None:
        """Keep the subscriptions' tasks until cancelled."""
        with self._listener.listener.socket:
            async with local_client(self._server) as native, trio.open_nursery() as nursery:
                self._subscriptions = Subscriptions(self._server.loop, native, nursery)
                await self._subscriptions.stay_connected()

    async def drain(self) -> None:
        """Stop accepting. The node finishes the requests in flight."""
        self._listener.close()

    @property
    def node(self) -> Node:
        """Raises NotReady before there is one."""
        if self._server.node is None:
            raise NotReady(_STARTING)
        return self._server.node

    def wall_ms(self) -> int:
        """Return the time by which keys expire."""
        node = self._server.node
        return max(wall_ms_now(), 0 if node is None else node.turn.now_ms)

    def unavailable(self) -> str | None:
        """Return the error for a health check while the node serves no clients."""
        if self._server.node is None:
            return f"LOADING {_STARTING}"
        return "TRYAGAIN this node is stopping or drained" if self.node.cluster.is_stopping else None

    def partition_of(self, key: bytes) -> int:
        """Return the partition of a qualified key."""
        node = self.node
        return partition_of_key(node.namespaces.placed(key), node.cluster.partition_shift)

    def partitions(self, namespace: str) -> range:
        """Return the partitions of a namespace."""
        return partitions_of(self.node.namespaces.head(namespace), self.node.cluster.partition_shift)

    def is_strong(self, namespace: str) -> bool:
        """Return whether a namespace is known to be strong."""
        node = self._server.node
        return node is not None and node.namespaces.named(namespace).is_strong

    def may_be_colocated(self, namespace: str) -> bool:
        """Return whether a namespace is colocated, or its settings are not known yet."""
        node = self._server.node
        return node is None or not node.namespaces.is_known or node.namespaces.named(namespace).colocated

    def read_level(self, namespace: str) -> int:
        """Return the consistency level of a namespace's reads."""
        return self.node.namespaces.named(namespace).read_level or self._server.config.coordination.default_read_level

    def has_transactions(self) -> bool:
        """Return whether every member of the cluster can run transactions."""
        node = self._server.node
        return node is not None and node.cluster.version >= 3

    def workspace(self) -> Workspace:
        """Return what makes room for the node's working memory."""
        return self.node.workspace

    def scripts(self) -> Scripts:
        """Return the node's Lua scripts."""
        return self.node.scripts

    def is_open(self) -> bool:
        """Return whether clients need no password."""
        return self._server.access.is_open

    def authenticate(self, client: Client, password: bytes | None) -> bool:
        """Give a connection the rights of a password, or with None take them away."""
        transport = self._server.loop.transport
        connection = transport.by_number[client.number]
        if self.is_open():
            return True
        try:
            grant = None if password is None else self._server.access.authenticate(password, client.address)
        except AuthenticationFailed:
            return False
        connection.grant, connection.opened_s = grant, monotonic_now()
        client.user = "default" if grant is None or grant.is_root else grant.name
        client.token_id = "" if grant is None else grant.id
        transport.set_stranger(connection, grant is None)
        return grant is not None

    def authorize(self, client: Client, requests: Sequence[Message]) -> None:
        """Raise PermissionDenied unless a connection may send all of these."""
        grant = self._server.loop.transport.by_number[client.number].grant
        if grant is not None and not grant.is_root:
            for request in requests:
                self._server.access.check(grant, request, client.address)

    def authorize_listening(self, client: Client, channels: Sequence[bytes], patterns: Sequence[bytes]) -> None:
        """Raise PermissionDenied unless a connection may subscribe to all of these."""
        if channels or patterns:
            self.authorize(client, [[LISTEN, 1, 1, prefix(client.channel_namespace), list(channels), list(patterns)]])

    def channels(self) -> Channels:
        """Return the node's subscriptions, which are those of the whole cluster."""
        return self.node.push.channels

    def subscribe(
        self,
        client: Client,
        channels: Sequence[bytes],
        patterns: Sequence[bytes],
        is_adding: bool,
        done: Callable[[], None],
    ) -> None:
        """Add or remove channels and patterns on this node, or raise. Call ``done`` later, when all nodes have."""
        if is_adding:
            self.authorize_listening(client, channels, patterns)
        if self._subscriptions is None:
            raise NotReady(_STARTING)
        self._subscriptions.change(self.node, client, Change(channels, patterns, is_adding, done))

    def unsubscribe(self, client: Client) -> None:
        """End a connection's subscription, if it has one."""
        if self._subscriptions is not None:
            self._subscriptions.end(client)

    def settings(self) -> dict[str, object]:
        """Return the parameters of ``CONFIG GET``."""
        config = self._server.config
        return {
            "appendonly": "no",
            "save": "",
            "databases": DATABASES,
            "maxclients": config.network.client_limit,
            "maxmemory": config.memory.limit_bytes,
            "maxmemory-policy": "allkeys-lru",
            "notify-keyspace-events": "",
            "port": self.address[1],
            "proto-max-bulk-len": config.memory.value_limit_bytes,
            "timeout": 0,
        }

    def information(self) -> dict[str, dict[str, object]]:
        """Return the fields of ``INFO`` by section."""
        server, listener, node = self._server, self._listener, self._server.node
        memory = ResidentMemory()
        resident_bytes = memory.bytes() or 0
        memory.close()
        counters = {} if node is None else node.counters.snapshot()
        commands = listener.commands + sum(each.session.commands for each in listener.connections.values())
        return {
            "Server": {
                "redis_version": REDIS_VERSION,
                "server_name": "dynacache",
                "redis_mode": "standalone",
                "arch_bits": 64,
                "process_id": os.getpid(),
                "tcp_port": self.address[1],
                "uptime_in_seconds": int(monotonic_now() - self._started_s),
            },
            "Clients": {
                "connected_clients": len(listener.connections),
                "blocked_clients": len({each for waiting in self._shared.blocked.values() for each in waiting}),
                "maxclients": server.config.network.client_limit,
            },
            "Memory": {
                "used_memory": resident_bytes,
                "used_memory_human": f"{resident_bytes / 2**20:.2f}M",
                "used_memory_rss": resident_bytes,
                "maxmemory": server.config.memory.limit_bytes,
                "maxmemory_policy": self.settings()["maxmemory-policy"],
            },
            "Persistence": {"loading": int(node is None)},
            "Stats": {
                "total_connections_received": listener.accepted,
                "total_commands_processed": commands,
                "keyspace_hits": counters.get("hits", 0),
                "keyspace_misses": counters.get("misses", 0),
            },
            "Replication": {"role": "master", "connected_slaves": 0},
            "Cluster": {"cluster_enabled": 0},
        }

    def keyspace(self) -> dict[str, object]:
        """Return the fields of ``INFO keyspace``."""
        lines: dict[str, object] = {}
        if self._server.node is not None:
            admin = self.node.namespace_admin
            held = admin.held()
            for number in range(DATABASES):
                name = namespace_of_database(number)
                keys, expires, ttl_ms = estimate(admin, name, held.get(name, (0, 0))[0], self.wall_ms())
                if keys:
                    lines[f"db{number}"] = f"keys={keys},expires={expires},avg_ttl={ttl_ms}"
        return lines

    def replicas(self, namespace: str) -> int:
        """Return how many nodes have an acknowledged write to a namespace."""
        node = self.node
        settings, placement = node.namespaces.named(namespace), node.cluster.routes.placement
        level = settings.write_level or node.config.coordination.default_write_level
        first = self.partitions(namespace).start
        owners = len(placement.owners(first)) if placement.has(first) else 1
        return required_answers(Level.QUORUM if settings.is_strong else level, owners)

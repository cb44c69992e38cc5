"""The Redis listener of one node, and what its commands may ask of the node."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Final

import trio

from dynacache.common.entropy import draw_random, monotonic_now, wall_ms_now
from dynacache.common.namespaces.names import prefix
from dynacache.common.namespaces.notifications import CHANNEL_PREFIX, notifying_namespace
from dynacache.common.parsing import format_address
from dynacache.common.wire.messages import LISTEN
from dynacache.core.events import Message, Note
from dynacache.core.node import Node
from dynacache.core.node.redis_host import NodeHost
from dynacache.core.observability.slow_log import SlowRequest
from dynacache.core.redis.client import Client, Shared
from dynacache.core.security.rules import ADMIN, EVERYTHING, Rule, require
from dynacache.errors import AuthenticationFailed, NotReady
from dynacache.server.gateway.resp.cluster_port import ClusterPort, advertised_address
from dynacache.server.gateway.resp.connections import RespListener
from dynacache.server.gateway.resp.draining import close_gracefully
from dynacache.server.gateway.resp.information import Fields, Information
from dynacache.server.gateway.resp.sentinel import SentinelRunner
from dynacache.server.gateway.resp.subscriptions import SubscriptionChange, Subscriptions
from dynacache.server.gateway.resp.tracking import FeedRunner
from dynacache.server.gateway.security import local_client
from dynacache.server.listener import Listener, bind_stream
from dynacache.server.server import Server

DRAINED_SERVICE_S: Final = 1.0
"""How long a drained node serves a new connection at least, because a load balancer may not have noticed yet."""
_TRACKING_SHARE: Final = 32
"""The tracking table takes at most one part in this many of the memory limit."""


def _url_of(socket: Listener) -> str:
    return f"redis://{format_address(*socket.address)}"


class RespService(NodeHost):
    """A `Service`, and the `Host` of its sessions."""

    def __init__(self, server: Server) -> None:
        """Listen. Raises AddressInUse."""
        super().__init__(lambda: server.node, wall_ms_now)
        config = server.config
        loop = server.loop
        self._server = server
        self._sockets = ExitStack()
        limit_bytes = loop.transport.request_limit_bytes
        reply_limit_bytes = max(limit_bytes, loop.buffer_bytes)
        self._shared = Shared(self, draw_random(), limit_bytes, reply_limit_bytes, config.memory.value_limit_bytes)
        self._shared.reported_version = config.resp.reported_version
        self._shared.first_id = self._shared.random.getrandbits(20) << 32
        table = self._shared.tracking
        memory_bytes = config.memory.limit_bytes or config.storage.limit_bytes
        table.limit_bytes = min(table.limit_bytes, memory_bytes // _TRACKING_SHARE)
        self._feed = FeedRunner(loop, table, self.tracked_replicas)
        self._listener = RespListener(loop, self._shared, server.monitor.slow_log)
        self._sentinel = SentinelRunner(server, self, self._listener)
        self._socket: Listener | None = None
        self._cluster_port: ClusterPort | None = None
        if config.resp.port is not None:
            self._socket = self._bind(config.resp.port)
            server.log.write(Note("resp.listening", {"url": _url_of(self._socket)}))
            self._listener.listen(self._socket)
            self.standalone_address = advertised_address(server, self._socket)
        if config.resp.cluster_port is not None:
            socket = self._bind(config.resp.cluster_port)
            server.log.write(Note("resp.cluster_listening", {"url": _url_of(socket)}))
            self.cluster_address = advertised_address(server, socket, config.resp.cluster_advertise_port)
            self._cluster_port = ClusterPort(server, self._listener, socket, self.cluster_address)
        self.address = self._socket.address if self._socket else self.cluster_address
        self._information = Information(server, self._listener, self._shared, port=self.address[1])
        self._subscriptions: Subscriptions | None = None
        loop.admission.is_gathering = self._listener.is_gathering

    def _bind(self, port: int) -> Listener:
        config = self._server.config
        return Listener(self._sockets.enter_context(bind_stream(config.resp.host or config.network.host, port)))

    @property
    def node(self) -> Node:
        """Raises NotReady before there is one."""
        node = self._server.node
        if node is None:
            raise NotReady(self._server.why_starting())
        return node

    def unavailable(self) -> str | None:
        """Return the error for a health check while the node serves no clients."""
        if self._server.node is None:
            return f"LOADING {self._server.why_starting()}"
        return super().unavailable()

    async def run(self) -> None:
        """Keep the subscriptions' tasks until cancelled."""
        with self._sockets:
            async with local_client(self._server) as native, trio.open_nursery() as nursery:
                self._subscriptions = Subscriptions(self._server.loop, native, nursery)
                nursery.start_soon(self._close_while_drained, nursery)
                nursery.start_soon(self._feed.run, native)
                nursery.start_soon(self._information.measure_rate)
                if self._socket is not None:
                    nursery.start_soon(self._sentinel.run)
                if self._cluster_port is not None:
                    nursery.start_soon(self._cluster_port.run)
                await self._subscriptions.stay_connected()

    async def drain(self) -> None:
        """Stop accepting, and close each connection once its commands are answered."""
        async with trio.open_nursery() as nursery:
            if self._cluster_port is not None:
                nursery.start_soon(self._cluster_port.drain)
            if self._socket is not None:
                await self._sentinel.leave()
                self._server.loop.listeners.close(self._socket)
                with trio.move_on_after(self._server.config.network.stop_timeout_s):
                    await close_gracefully(self._listener.connections_on(is_cluster=False))

    async def _close_while_drained(self, nursery: trio.Nursery) -> None:
        closed_until_s = {False: 0.0, True: 0.0}  # by whether the connections are on the cluster port
        while True:
            now_s = monotonic_now()
            await trio.sleep(DRAINED_SERVICE_S)
            if self._server.node is None or not self.node.turn.state.is_drained:
                continue
            has_left_map = self._cluster_port is not None and self._cluster_port.has_left
            for is_cluster in (False, True) if has_left_map else (False,):
                clients = self._listener.connections_on(is_cluster=is_cluster)
                due = [each for each in clients if closed_until_s[is_cluster] <= each.connection.opened_s < now_s]
                nursery.start_soon(close_gracefully, due)
                closed_until_s[is_cluster] = now_s

    def admit_reply(self, client: Client, size_bytes: int) -> bool:
        """Return whether there is buffer memory for a large reply. If not, the client is woken to ask again."""
        loop = self._server.loop
        connection = loop.transport.by_number.get(client.number)
        return connection is None or loop.admission.admit_reply(connection, size_bytes, client.wake)

    def follow_changes(self) -> None:
        """Start to feed the tracking table, unless that has been done."""
        self._feed.start()

    def readable(self, client: Client, keys: Sequence[bytes]) -> Sequence[bytes]:
        """Return the qualified keys that a connection's credential covers."""
        connection = self._listener.connections[client.number].connection
        grant = connection.grant
        return keys if grant is None or grant.is_unlimited else list(filter(grant.covers, keys))

    def may_push(self, client: Client) -> bool:
        """Return whether a connection is taking its output, and its credential is still valid."""
        connection = self._listener.connections[client.number].connection
        return connection.open and not connection.blocked and not self._server.access.withdrawal(connection.grant)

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
        connection.grant = grant
        connection.opened_s = monotonic_now()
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
        """Raise PermissionDenied unless a connection may subscribe to all of these.

        The channels of keyspace notifications need access only to some keys, because each message is checked.
        """
        grant = self._server.loop.transport.by_number[client.number].grant
        namespaces = {notifying_namespace(each.decode()) for each in grant.namespaces} if grant else set()
        if not namespaces or client.channel_namespace in namespaces:
            channels = [each for each in channels if not each.startswith(CHANNEL_PREFIX)]
            patterns = [each for each in patterns if not each.startswith(CHANNEL_PREFIX)]
        if channels or patterns:
            self.authorize(client, [[LISTEN, 1, 1, prefix(client.channel_namespace), list(channels), list(patterns)]])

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
            raise NotReady(self._server.why_starting())
        self._subscriptions.change(self.node, client, SubscriptionChange(channels, patterns, is_adding, done))

    def unsubscribe(self, client: Client) -> None:
        """End a connection's subscription, if it has one."""
        if self._subscriptions is not None:
            self._subscriptions.end(client)

    def slow_requests(self, client: Client) -> list[SlowRequest]:
        """Return what a connection may see of the slow log, newest first."""
        return self._server.monitor.slow_log.entries(self._server.loop.transport.by_number[client.number].grant)

    def clear_slow_log(self, client: Client) -> None:
        """Empty the slow log, or raise PermissionDenied."""
        grant = self._server.loop.transport.by_number[client.number].grant
        if grant is not None and not grant.is_root:
            require(grant, Rule(ADMIN, EVERYTHING), "SLOWLOG RESET")
        self._server.monitor.slow_log.clear()

    def settings(self, namespace: str) -> Fields:
        """Return the parameters of ``CONFIG GET``."""
        return self._information.settings(namespace)

    def information(self, namespace: str) -> dict[str, Fields]:
        """Return the fields of ``INFO`` by section."""
        return self._information.sections(namespace)

"""Keeps two outbound links to each peer, and reconnects them with jittered backoff.

The BULK link keeps repair, hints and large values from delaying acknowledgements on the PEER link. The node gets
`Connected` after a handshake, and `Disconnected` when a link breaks or, with connection 0, cannot be made. A node with
another name at the address is refused.

Links that keep failing take turns, so a dead zone costs no more than a dead node. They do not wait for their turn once
the peer calls this node, or once one of them gets through again, which suggests that a network partition has healed.

A silent link is closed after `LINK_SILENCE_LIMIT_S`, because after a long network partition TCP retransmits slowly,
while a new connection works at once.

When this node's secret or certificates change, each link is *renewed*: a new connection replaces the old one before
that is closed. So a rotation, whose last step closes the connections with the old credentials, interrupts no link.
"""

import random
import socket
from collections.abc import Callable
from itertools import chain
from typing import TYPE_CHECKING, Final

import attrs
import trio

from dynacache.common.tls.session import TlsSession
from dynacache.common.wire.deadlines import LINK_SILENCE_LIMIT_S
from dynacache.common.wire.handshake import Initiator
from dynacache.core.events import Address, Disconnected, Note
from dynacache.errors import ConnectionLost, DynacacheError
from dynacache.server.access import secret_grant
from dynacache.server.connections import Connection
from dynacache.server.data_loop import DataLoop
from dynacache.server.exchange import Dial, dial
from dynacache.server.listener import prepare_stream
from dynacache.types import NodeId, Role

if TYPE_CHECKING:
    from dynacache.common.tls.identity import NodeTls

BACKOFF_FIRST_S: Final = 0.1
BACKOFF_LIMIT_S: Final = 2.0
QUICK_ATTEMPTS: Final = 4
TURN_INTERVAL_S: Final = 0.5
"""After their quick attempts, all links together make one attempt per interval."""
_STABLE_S: Final = 1.0
"""A connection that closes sooner counts as a failure. A peer that is still starting closes every link."""
CONNECT_TIMEOUT_S: Final = 3.0
RETIREMENT_S: Final = 60.0
"""How long a replaced connection stays open for the answers to its requests. It is their longest default timeout."""
GRACE_S: Final = 5.0
"""How soon a replaced connection is closed once its credentials are withdrawn."""
_ROLES: Final = (Role.PEER, Role.BULK)

_Credentials = tuple[str | None, "NodeTls | None"]


def backoff_s(failures: int, random_source: random.Random) -> float:
    """Return the capped exponential backoff after this many consecutive failures, with jitter."""
    full_s = min(BACKOFF_LIMIT_S, BACKOFF_FIRST_S * (1 << min(failures, 10)))
    return full_s * random_source.uniform(0.5, 1.0)


@attrs.define(eq=False)
class _Link:
    """One link to a peer, and the state of the task that keeps it."""

    node_id: NodeId
    address: Address
    role: Role
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)
    backoff: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)
    credentials: _Credentials = attrs.field(default=(None, None), init=False, repr=False)
    """The credentials of the connection in use."""
    changed: trio.Event = attrs.field(factory=trio.Event, init=False)
    """Wakes the task when a connection opens or ends, or the node's credentials change."""
    logged: Note | None = attrs.field(default=None, init=False)
    """The latest failure, which is not logged twice in a row."""
    failures: int = attrs.field(default=0, init=False)
    is_unreachable: bool = attrs.field(default=False, init=False)
    """The last attempt did not even get a TCP connection."""

    def describe(self, error: DynacacheError) -> dict[str, object]:
        """Return the log fields of a failure."""
        return {"peer": self.node_id, "role": self.role.name.lower(), "reason": str(error)}

    def wake(self) -> None:
        """Make the task look at its connection again."""
        self.changed.set()
        self.changed = trio.Event()


@attrs.define(eq=False)
class PeerLinks:
    """Every outbound link of one node."""

    loop: DataLoop
    nursery: trio.Nursery
    initiator: Callable[[Role], Initiator]
    """Creates a handshake with a fresh nonce."""
    note: Callable[[Note], None]
    random_source: random.Random
    expects_loss: Callable[[NodeId], bool] = lambda _: False
    """Whether a failure to reach this peer needs no warning."""
    dial: Dial = dial
    _links: dict[NodeId, list[_Link]] = attrs.field(factory=dict, init=False)
    _turns: trio.StrictFIFOLock = attrs.field(factory=trio.StrictFIFOLock, init=False)
    _next_turn_s: float = attrs.field(default=0.0, init=False)

    def connect(self, node_id: NodeId, address: Address) -> None:
        """Keep links to a node at this address, replacing any to another address. A repeated call ends a backoff."""
        links = self._links.get(node_id)
        if links is not None:
            if links[0].address == address:
                for link in links:
                    link.failures = 0
                    link.backoff.cancel()
                return
            self.disconnect(node_id)
        links = self._links[node_id] = [_Link(node_id, address, role) for role in _ROLES]
        for link in links:
            self.nursery.start_soon(self._keep, link)

    def disconnect(self, node_id: NodeId) -> None:
        """Close the links to a node and stop reconnecting."""
        for link in self._links.pop(node_id, ()):
            link.scope.cancel()
        for connection in list(self.loop.transport.by_number.values()):
            if connection.expected_node_id == node_id:
                self.loop.transport.close(connection)

    def follow_credentials(self) -> None:
        """Renew the links that were made with other credentials than the node has now."""
        for link in chain.from_iterable(self._links.values()):
            link.wake()

    def _credentials(self) -> _Credentials:
        access = self.loop.transport.access
        return access.secret, access.tls

    async def _keep(self, link: _Link) -> None:
        with link.scope:
            while True:
                began_s = trio.current_time()
                try:
                    connection = await self._open(link)
                except DynacacheError as error:
                    link.failures += 1
                    level = "info" if self.expects_loss(link.node_id) else "warning"
                    self._log(link, Note("peer.unreachable", link.describe(error), level))
                    if link.role is Role.PEER:
                        self.loop.add_input(Disconnected(0, link.node_id))
                else:
                    await self._use(link, connection)
                    was_stable = trio.current_time() - began_s >= _STABLE_S
                    link.failures = 0 if was_stable else link.failures + 1
                with trio.CancelScope() as link.backoff:
                    await self._back_off(link)

    async def _use(self, link: _Link, connection: Connection) -> None:
        """Wait until a connection closes without a replacement."""
        while connection.open:
            if link.credentials == self._credentials():
                await link.changed.wait()
            else:
                connection = await self._renew(link, connection)

    async def _renew(self, link: _Link, old: Connection) -> Connection:
        """Try once to replace a connection, and return the one to use."""
        try:
            new = await self._open(link)
        except DynacacheError as error:
            self._log(link, Note("peer.renewal_failed", link.describe(error), "warning"))
            if self._is_withdrawn(old):
                self.loop.transport.lose(old)
            if old.open:
                with trio.move_on_after(BACKOFF_LIMIT_S):
                    await link.changed.wait()
            return old
        self.nursery.start_soon(self._retire, old)
        return new

    async def _retire(self, connection: Connection) -> None:
        with trio.move_on_after(RETIREMENT_S):
            while connection.open:
                await trio.sleep(GRACE_S)
                if self._is_withdrawn(connection):
                    break
        self.loop.transport.close(connection)

    def _is_withdrawn(self, connection: Connection) -> bool:
        return self.loop.transport.access.withdrawal(connection.grant, connection.tls) is not None

    async def _back_off(self, link: _Link) -> None:
        await trio.sleep(backoff_s(link.failures, self.random_source))
        if link.failures >= QUICK_ATTEMPTS:
            async with self._turns:
                await trio.sleep_until(self._next_turn_s)
                self._next_turn_s = trio.current_time() + TURN_INTERVAL_S

    def _reached(self, link: _Link) -> None:
        """If a link gets through on its own turn, let the other unreachable ones try at once."""
        had_turn = link.failures >= QUICK_ATTEMPTS and not link.backoff.cancel_called
        if link.is_unreachable and had_turn:
            for other in chain.from_iterable(self._links.values()):
                if other.is_unreachable:
                    other.backoff.cancel()
        link.is_unreachable = False

    async def _open(self, link: _Link) -> Connection:
        """Connect and wait for the handshake. Raises a DynacacheError if either fails."""
        transport = self.loop.transport
        credentials = self._credentials()
        context = transport.access.outbound
        tls = None if context is None else TlsSession(context, link.address[0])
        connected = await self._dial(link)
        reasons: list[DynacacheError | None] = []

        def note_end(error: DynacacheError | None) -> None:
            reasons.append(error)
            link.wake()

        connection = transport.adopt(connected, self.initiator(link.role), link.node_id, note_end, tls)
        connection.admitted = link.wake
        connection.grant = secret_grant(transport.access.secret) if transport.access.secret else None
        while connection.node_id is None and not reasons:
            await link.changed.wait()
        if connection.node_id is None:
            raise reasons.pop() or ConnectionLost("the peer closed the connection during the handshake")
        link.credentials = credentials
        link.logged = None
        return connection

    async def _dial(self, link: _Link) -> socket.socket:
        try:
            with trio.fail_after(CONNECT_TIMEOUT_S):
                stream = await self.dial(link.address)
        except trio.TooSlowError:
            link.is_unreachable = True
            raise ConnectionLost(f"no connection within {CONNECT_TIMEOUT_S:g} s") from None
        except DynacacheError:
            link.is_unreachable = True
            raise
        self._reached(link)
        connected = socket.socket(fileno=stream.socket.detach())
        prepare_stream(connected, int(LINK_SILENCE_LIMIT_S * 1000))
        return connected

    def _log(self, link: _Link, failure: Note) -> None:
        if failure != link.logged:
            link.logged = failure
            self.note(failure)

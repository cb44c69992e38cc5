"""The non-blocking UDP socket for gossip.

Nothing is queued here, because the protocol tolerates loss and stale probes would hide a slow node's lag from itself. A
datagram is dropped if it cannot be sent at once or its host name is not resolved yet. The socket is in the data loop's
selector with a limit per turn, so neither gossip nor requests can starve the other.
"""

import ipaddress
import socket
from collections.abc import Sequence
from socket import socket as Socket
from typing import Final

import attrs
import trio

from dynacache.common.entropy import monotonic_now
from dynacache.core.events import Address, DatagramReceived
from dynacache.server.dual_stack import is_dual_stack, mapped, unmapped

DATAGRAM_LIMIT: Final = 256
"""The most datagrams read in one turn."""
DATAGRAM_LIMIT_BYTES: Final = 2048
"""The kernel truncates longer ones, which then fail authentication."""


NAME_LIMIT: Final = 4096
REFRESH_INTERVAL_S: Final = 5.0
LOOK_UP_TIMEOUT_S: Final = 5.0


@attrs.define(eq=False)
class Names:
    """A cache of members' host names, resolved in the background.

    Sending a datagram to a name would block the whole loop on DNS, whereas gossip tolerates losing its first packets.
    Names are resolved again every `REFRESH_INTERVAL_S`, because a restarted container has a new address. A failed
    lookup keeps the old address.
    """

    family: socket.AddressFamily
    """``AF_UNSPEC`` for a socket that serves both families. It uses IPv6 for a name that has both."""
    _addresses: dict[str, str] = attrs.field(factory=dict, init=False)
    _due_s: dict[str, float] = attrs.field(factory=dict, init=False)

    def address_of(self, host: str) -> str | None:
        """Return a host's address. If it is unknown, return None and schedule a lookup."""
        address = self._addresses.get(host)
        if address is None and host not in self._due_s and len(self._addresses) + len(self._due_s) < NAME_LIMIT:
            if _is_address(host):
                self._addresses[host] = address = self._for_socket(host)
            else:
                self._due_s[host] = 0.0
        return address

    async def refresh(self) -> None:
        """Resolve the names that are due. Call it about once a second."""
        now_s = monotonic_now()
        for host in [host for host, due_s in self._due_s.items() if due_s <= now_s]:
            self._due_s[host] = now_s + REFRESH_INTERVAL_S
            with trio.move_on_after(LOOK_UP_TIMEOUT_S):
                address = await self._look_up(host)
                if address is not None:
                    self._addresses[host] = address
                else:
                    self._due_s[host] = now_s + LOOK_UP_TIMEOUT_S

    async def _look_up(self, host: str) -> str | None:
        try:
            found = await trio.socket.getaddrinfo(host, None, family=self.family, type=socket.SOCK_DGRAM)
        except (OSError, UnicodeError):
            return None
        preferred = [each for each in found if each[0] == socket.AF_INET6] or found
        return self._for_socket(str(preferred[0][4][0]))

    def _for_socket(self, address: str) -> str:
        return mapped(address) if self.family == socket.AF_UNSPEC else address


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


@attrs.define(eq=False)
class GossipSocket:
    """A bound, non-blocking UDP socket."""

    socket: Socket
    names: Names = attrs.field(init=False)
    descriptor: int = attrs.field(init=False)
    received: int = attrs.field(default=0, init=False)
    sent: int = attrs.field(default=0, init=False)
    dropped: int = attrs.field(default=0, init=False)
    """Datagrams that could not be sent at once."""

    def __attrs_post_init__(self) -> None:
        """Keep the descriptor, which is needed after closing."""
        self.socket.setblocking(False)
        self.names = Names(socket.AF_UNSPEC if is_dual_stack(self.socket) else self.socket.family)
        self.descriptor = self.socket.fileno()

    def receive(self) -> list[DatagramReceived]:
        """Return the datagrams that have arrived."""
        datagrams: list[DatagramReceived] = []
        for _ in range(DATAGRAM_LIMIT):
            try:
                payload, address = self.socket.recvfrom(DATAGRAM_LIMIT_BYTES)
            except BlockingIOError:
                break
            except OSError:
                # The kernel reports here, once, that an earlier datagram reached a closed port.
                continue
            datagrams.append(DatagramReceived(payload, (unmapped(address[0]), address[1])))
        self.received += len(datagrams)
        return datagrams

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        """Send these datagrams, and count those that are dropped."""
        address_of = self.names.address_of
        sendto = self.socket.sendto
        for payload, (host, port) in datagrams:
            address = address_of(host)
            if address is None:
                self.dropped += 1
                continue
            try:
                sendto(payload, (address, port))
            except (OSError, OverflowError):
                self.dropped += 1
            else:
                self.sent += 1

    def close(self) -> None:
        self.socket.close()

"""The further ports of a machine. They share its name, so its faults reach them too."""

from collections.abc import Callable
from typing import Final

import attrs

from .network import Address, End, Host

REDIS_PORT: Final = 6379
CLUSTER_PORT: Final = 7000
"""It orders writes as the cluster port does, but has no slot map."""
HTTP_PORT: Final = 8080
"""It takes the native requests that HTTP's routes would make."""


@attrs.define(eq=False, repr=False)
class Port:
    """A `Host` that accepts streams in its own way, and leaves the rest to its machine."""

    name: str
    machine: Host
    adopt: Callable[[End], bool]

    def accept(self, end: End) -> bool:
        """Take a stream, if a process listens."""
        return self.adopt(end)

    def arrived(self, end: End, data: bytes | None) -> None:
        """Pass stream data on."""
        self.machine.arrived(end, data)

    def datagram(self, payload: bytes, address: Address) -> None:
        """These ports receive no datagrams."""

    def blocked(self, end: End, blocked: bool) -> None:
        """Backpressure matters only between nodes."""

"""The client of a command that is given nodes of the demo cluster. It reaches only their sides of a partition."""

from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.cli.demo.cluster import demo_node_on
from dynacache.cli.demo.node import HOST
from dynacache.cli.demo.sides import Position, SideHost
from dynacache.client.io.blocking.client import Client
from dynacache.client.settings import Settings
from dynacache.common.parsing import Address

_LOOPBACK: Final = (HOST, "localhost", "0.0.0.0")


class SideClient(Client):
    """An ordinary client, unless it is given a running demo node."""

    def _start(self, settings: Settings) -> None:
        if position := _position_of(settings.addresses):
            host = SideHost(position)
            host.start_thread(host.follow_partitions, "dynacache-demo-side")
            settings = attrs.evolve(settings, host=host)
        super()._start(settings)


def _position_of(addresses: Sequence[Address]) -> Position | None:
    ports = [port for host, port in addresses if host.lower() in _LOOPBACK]
    node = demo_node_on(ports) if len(ports) == len(addresses) else None
    return None if node is None else Position(node.folder, ports)

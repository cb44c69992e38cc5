"""The client of a command that is given nodes of the demo cluster. It reaches only their sides of a partition."""

from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.cli.demo.cluster import demo_node_on
from dynacache.cli.demo.node import HOST
from dynacache.client.io.blocking.client import Client
from dynacache.client.io.demo_sides import on_demo_side
from dynacache.client.settings import Settings
from dynacache.common.parsing import Address

_LOOPBACK: Final = (HOST, "localhost", "0.0.0.0")


class SideClient(Client):
    """An ordinary client, unless it is given a running demo node."""

    def _start(self, settings: Settings) -> None:
        super()._start(on_demo_side(attrs.evolve(settings, is_demo=_are_demo_nodes(settings.addresses))))


def _are_demo_nodes(addresses: Sequence[Address]) -> bool:
    ports = [port for host, port in addresses if host.lower() in _LOOPBACK]
    return len(ports) == len(addresses) and demo_node_on(ports) is not None

"""A socket that is bound to ``::`` also serves IPv4, whose addresses it writes as ``::ffff:10.0.0.5``."""

import socket
from typing import Final

_MAPPED: Final = "::ffff:"


def is_dual_stack(bound: socket.socket) -> bool:
    """Return whether a socket serves both address families."""
    if bound.family != socket.AF_INET6 or bound.getsockname()[0] != "::":
        return False
    return not bound.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)


def mapped(address: str) -> str:
    """Return an IP address as such a socket takes it."""
    return address if ":" in address else _MAPPED + address


def unmapped(address: str) -> str:
    """Return an IP address from any socket as its owner writes it."""
    return address.removeprefix(_MAPPED) if "." in address else address

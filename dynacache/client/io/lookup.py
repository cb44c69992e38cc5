"""Resolves host names without blocking."""

import contextlib
import socket
import threading
from typing import Any

import attrs

from dynacache.common.parsing import Address


@attrs.define(eq=False)
class Lookup:
    """The socket addresses of a host. A name is resolved in a daemon thread, since getaddrinfo has no timeout."""

    address: Address
    alias: Address | None = None
    """The address to look up instead."""
    found: list[tuple[int, Any]] | None = None
    """(family, socket address) pairs; None until the lookup has finished."""
    error: str = attrs.field(default="the host has no address", init=False)

    def __attrs_post_init__(self) -> None:
        """Start the lookup, unless its result was given or the host is an IP address."""
        if self.found is not None:
            return
        address = self.alias or self.address
        for family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError, ValueError):
                socket.inet_pton(family, address[0])
                self.found = [(family, address)]
                return
        try:
            threading.Thread(target=self._resolve, name="dynacache-lookup", daemon=True).start()
        except RuntimeError:  # no new threads, as during interpreter shutdown
            self._resolve()

    def _resolve(self) -> None:
        address = self.alias or self.address
        try:
            self.found = [(each[0], each[4]) for each in socket.getaddrinfo(*address, type=socket.SOCK_STREAM)]
        except (OSError, ValueError) as error:
            self.error, self.found = str(error), []

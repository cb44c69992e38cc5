"""What a client remembers of its cached functions. See `dynacache.caching.keys.name_collisions`."""

from typing import Any

import attrs


@attrs.define(eq=False)
class Functions:
    """The functions that one client has decorated.

    Clients with an address in common share their keys, so they see each other's functions until they are closed.
    """

    addresses: frozenset[object] = frozenset()
    known: dict[Any, tuple[Any, object, Any]] = attrs.field(factory=dict)
    """By name: the first function's traits, its module, and the `Namesakes`."""

    def close(self) -> None:
        """Stop comparing with other clients."""
        self.addresses = frozenset()

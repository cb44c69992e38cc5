"""Where requests carry a loader's lease."""

from typing import Final

from dynacache.wire.messages import GET, LEASE, SET

__all__ = ["LEASE_AT"]

LEASE_AT: Final = {GET: 9, SET: 15, LEASE: 3}
"""The position of the lease, by message kind."""

"""Keeps moves at different nodes from copying the same list element.

A client that pops from the target can take a loser's copy before it is withdrawn, and the job would run twice. So a
move first takes a lease (``coordinator.read.leases``) on a name that is derived from the element. Nothing is stored
under that name. The vote on the source still decides the winner, so a move goes on if the lease cannot be asked for.
"""

from hashlib import blake2b
from typing import Final

import attrs

from dynacache.common.namespaces.names import namespace_of
from dynacache.common.wire.messages import LEASE
from dynacache.common.wire.requests import build
from dynacache.core.redis import native
from dynacache.core.redis.client import Client
from dynacache.core.redis.plans import Script
from dynacache.core.redis.replies import CommandError

_LEASE_MS: Final = 2_000
"""How long a crashed node keeps an element from the others. It is less than the time for which they try."""
_TIMEOUT_MS: Final = 250
"""The lease's coordinator need not own either list, so a move does not wait long for it."""
_NO_CLAIM: Final = 0


@attrs.define(eq=False)
class Reservation:
    """The lease of one move on an element of a list. It holds at most one at a time."""

    client: Client
    source: bytes
    _holder: bytes = attrs.field(default=b"", init=False)
    _held: bytes | None = attrs.field(default=None, init=False)

    def acquire(self, element: bytes, occurrence: int) -> Script[bool]:
        """Return False if another move has the element. ``occurrence`` tells equal elements apart."""
        digest = blake2b(b"%d %d %b" % (occurrence, len(self.source), self.source), digest_size=16)
        digest.update(element)
        name = self.client.key(digest.hexdigest().encode(), namespace_of(self.source))
        self._holder = self.client.random.randbytes(8)
        is_granted = yield from self._ask(name, _LEASE_MS)
        if is_granted:
            self._held = name
        return is_granted is not False

    def release(self) -> Script[None]:
        """Give up the lease, if it holds one."""
        name, self._held = self._held, None
        if name is not None:
            yield from self._ask(name, 0)

    def _ask(self, name: bytes, lease_ms: int) -> Script[bool | None]:
        """Return whether this move has the lease, or None if that is unknown."""
        request = build(LEASE, key=name, lease=[self._holder, lease_ms, _NO_CLAIM], timeout_ms=_TIMEOUT_MS)
        try:
            return bool((yield native.send(request)))
        except CommandError:
            return None

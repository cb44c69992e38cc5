"""The commands and the report of access tokens. A client generates the token and sends only its hash."""

import re
from typing import Any

import attrs

from dynacache.core.node.admin.namespaces import PendingChange
from dynacache.core.node.catalogue.sync import CatalogueSync
from dynacache.core.runtime.turn import Turn
from dynacache.core.security.grants import parse_grant
from dynacache.core.security.tokens import Tokens
from dynacache.errors import InvalidRequest
from dynacache.types import Level


@attrs.define(eq=False)
class TokenAdmin:
    """Token administration on one node."""

    turn: Turn
    tokens: Tokens
    sync: CatalogueSync
    has_secret: bool

    @property
    def is_synced(self) -> bool:
        """Whether this node has read a peer's catalogue since it started, or has no peer."""
        peers = self.sync.members.peers
        return not peers or not all(self.sync.is_behind(peer, 0) for peer in peers)

    def create(self, **fields: object) -> PendingChange:
        """Create a token. Raises InvalidRequest or Overloaded."""
        grant = parse_grant(fields)
        if not self.has_secret:
            raise InvalidRequest("tokens need a cluster secret: without one, every client has full access")
        entry = self.tokens.creation(grant, self.turn.timestamp())
        return PendingChange(
            entry, Level.QUORUM, answer=lambda: {"id": grant.id, **grant.describe()}, awaits_reachable=True
        )

    def revoke(self, token_id: str) -> PendingChange:
        """Revoke a token, even one that this node has not heard of. The answer waits for every member."""
        if not re.fullmatch("[0-9a-f]{16}", token_id):
            raise InvalidRequest("token_id: expected 16 hexadecimal digits")
        entry = self.tokens.revocation(token_id, self.turn.timestamp())
        return PendingChange(entry, Level.ALL, answer=lambda: {"id": token_id})

    def report(self, with_hashes: bool = False) -> dict[str, Any]:
        """Return the valid tokens. Only a backup asks for their hashes."""
        rows = self.tokens.listing()
        if with_hashes:
            rows = [row | self.tokens.valid[row["id"]].to_map() for row in rows]
        return {"tokens": rows, "revoked": self.tokens.latest_revoked()}

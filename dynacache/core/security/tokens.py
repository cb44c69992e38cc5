"""The tokens that a node accepts: those in the catalogue and those in its token file, less the revoked ones.

A token is the catalogue entry ``T+id``, and its revocation ``T-id``. A revocation is an entry of its own and is kept
forever, so it wins whatever the timestamps are and however long a node was away.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

import attrs
import msgpack

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.metadata.catalogue import Catalogue, Entry
from dynacache.core.security.grants import Grant, parse_grant
from dynacache.errors import InvalidRequest, Overloaded

TOKENS_LIMIT: Final = 1_000
"""The most tokens that are valid at one time."""
_LATEST_COUNT: Final = 100
_CREATED: Final = b"T+"
_REVOKED: Final = b"T-"


@attrs.define(eq=False)
class Tokens:
    """The tokens of one node."""

    catalogue: Catalogue
    valid: dict[str, Grant] = attrs.field(factory=dict, init=False)
    """By id."""
    on_withdrawal: Callable[[], None] = attrs.field(default=lambda: None, init=False)
    """Called when a valid token has been revoked, removed or changed."""
    _revoked: dict[str, None] = attrs.field(factory=dict, init=False)
    """The ids of the latest revocations."""
    _from_file: dict[str, Grant] = attrs.field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self.catalogue.listeners.append(lambda name, *_: self._follow(name))
        self.catalogue.dropped.append(self._follow)
        for name in self.catalogue.entries:
            self._follow(name)

    def set_file(self, grants: Iterable[Grant]) -> None:
        """Replace the tokens of the file."""
        before = self._from_file
        self._from_file = {grant.id: grant for grant in grants}
        for token_id in before | self._from_file:
            self._refresh(token_id)

    def is_revoked(self, token_id: str) -> bool:
        """Return whether this node knows of a token's revocation."""
        return _REVOKED + token_id.encode() in self.catalogue.entries

    def creation(self, grant: Grant, stamp: int) -> Entry:
        """Return the entry that creates a token. Raises InvalidRequest or Overloaded."""
        if self.is_revoked(grant.id):
            raise InvalidRequest(f"token {grant.id} was revoked and cannot be created again")
        if self.valid.get(grant.id) != grant:
            if grant.id in self.valid or any(each.name == grant.name for each in self.valid.values()):
                raise InvalidRequest(f"a token named {grant.name} exists; revoke it or choose another name")
            if len(self.valid) >= TOKENS_LIMIT:
                raise Overloaded(f"the cluster has {len(self.valid)} tokens, which is the limit")
        return _CREATED + grant.id.encode(), stamp, msgpack.packb(grant.to_map())

    def revocation(self, token_id: str, stamp: int) -> Entry:
        """Return the entry that revokes a token."""
        return _REVOKED + token_id.encode(), stamp, b""

    def listing(self) -> list[dict[str, Any]]:
        """Describe the valid tokens, ordered by name."""
        rows = []
        for token_id, grant in self.valid.items():
            entry = self.catalogue.get(_CREATED + token_id.encode())
            source = "file" if token_id in self._from_file else "cluster"
            rows.append(
                {"id": token_id, **grant.describe(), "source": source, "created_ms": entry and milliseconds(entry[0])}
            )
        return sorted(rows, key=lambda row: (row["name"], row["id"]))

    def latest_revoked(self) -> list[dict[str, str]]:
        """Return the ids and names of recently revoked tokens, so that a revocation can be repeated."""
        grants = (self._from_file.get(token_id) or self._created(token_id) for token_id in self._revoked)
        return [{"id": grant.id, "name": grant.name} for grant in grants if grant is not None]

    def _follow(self, name: bytes) -> None:
        if name.startswith((_CREATED, _REVOKED)):
            token_id = name[2:].decode(errors="replace")
            self._refresh(token_id)
            if self.is_revoked(token_id):
                self._revoked[token_id] = None
                if len(self._revoked) > _LATEST_COUNT:
                    del self._revoked[next(iter(self._revoked))]

    def _refresh(self, token_id: str) -> None:
        grant = None if self.is_revoked(token_id) else self._from_file.get(token_id) or self._created(token_id)
        if self.valid.get(token_id) != grant:
            before = self.valid.pop(token_id, None)
            if grant is not None:
                self.valid[token_id] = grant
            if before is not None:
                self.on_withdrawal()

    def _created(self, token_id: str) -> Grant | None:
        """A token with a field that this version does not know may have limits that it cannot enforce."""
        entry = self.catalogue.get(_CREATED + token_id.encode())
        try:
            grant = None if entry is None else parse_grant(msgpack.unpackb(entry[1]))
        except (AttributeError, InvalidRequest, TypeError, ValueError):
            return None
        return grant if grant is not None and grant.id == token_id else None

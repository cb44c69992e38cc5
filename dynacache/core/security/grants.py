"""What a credential allows: a role, limited to some namespaces and key prefixes."""

import enum
import re
from collections.abc import Mapping
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import NAME_AT, check_name, prefix_length
from dynacache.common.wire.credentials import VERIFIER_BYTES, token_id
from dynacache.errors import InvalidRequest

SCOPE_LIMIT_COUNT: Final = 64
"""The most namespaces of one token, and the most prefixes."""
SCOPE_LIMIT_BYTES: Final = 3_000
"""Their total size, so that a token fits in a catalogue entry."""

_FIELDS: Final = ("name", "role", "namespaces", "prefixes", "hash")
_NAME: Final = re.compile(r"\w[\w.@:/-]{0,63}")


class TokenRole(enum.IntEnum):
    """Each role includes the ones before it."""

    READ = 1
    WRITE = 2
    ADMIN = 3


@attrs.frozen
class Grant:
    """The rights of one credential."""

    name: str
    role: TokenRole
    verifier: bytes = attrs.field(repr=False)
    namespaces: tuple[bytes, ...] = ()
    """Empty for all namespaces. The default one is ``b""``."""
    prefixes: tuple[bytes, ...] = ()
    """Empty for all keys."""
    is_root: bool = False
    """It belongs to a secret, whose requests are not checked."""

    @property
    def id(self) -> str:
        """The token's id. A secret has none, because it may be weak enough to be found from a hash."""
        return "" if self.is_root else token_id(self.verifier)

    @property
    def is_unlimited(self) -> bool:
        """Whether it covers every key of every namespace."""
        return not self.namespaces and not self.prefixes

    def allows(self, namespace: bytes, prefix: bytes) -> bool:
        """Return whether it covers all keys of a namespace that begin with ``prefix``."""
        if self.namespaces and namespace not in self.namespaces:
            return False
        return not self.prefixes or prefix.startswith(self.prefixes)

    def covers(self, qualified: object) -> bool:
        """Like `allows`, for a key or a key prefix as it travels. A malformed one is covered only without limits."""
        if type(qualified) is not bytes:
            return self.is_unlimited
        if not qualified or qualified[0]:
            return self.allows(b"", qualified)
        end = prefix_length(qualified)
        if len(qualified) < end:
            return self.is_unlimited
        return self.allows(qualified[NAME_AT:end], qualified[end:])

    def describe(self) -> dict[str, Any]:
        """Return the fields that may be shown."""
        return {
            "name": self.name,
            "role": self.role.name.lower(),
            "namespaces": [each.decode() for each in self.namespaces],
            "prefixes": [each.decode() for each in self.prefixes],
        }

    def to_map(self) -> dict[str, Any]:
        """Return what `parse_grant` takes."""
        return {**self.describe(), "hash": self.verifier.hex()}


def parse_grant(fields: Mapping[str, Any]) -> Grant:
    """Return the grant of a token. Raises InvalidRequest, which never shows the hash."""
    for field in fields:
        if field not in _FIELDS:
            raise InvalidRequest(f"token: got the field {field!r:.40}, expected {', '.join(_FIELDS)}")
    name = fields.get("name")
    role = fields.get("role")
    hashed = fields.get("hash")
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise InvalidRequest(f"name: got {name!r:.80}, expected 1 to 64 letters, digits and _ . - @ : /")
    if not isinstance(role, str) or role.upper() not in TokenRole.__members__:
        raise InvalidRequest(f"role: got {role!r:.80}, expected read, write or admin")
    if not isinstance(hashed, str) or not re.fullmatch(f"[0-9a-fA-F]{{{2 * VERIFIER_BYTES}}}", hashed):
        raise InvalidRequest("hash: expected the 64 hexadecimal digits that `dynacache tokens create` writes")
    namespaces = _texts(fields, "namespaces")
    prefixes = _texts(fields, "prefixes")
    namespaces = tuple(check_name("" if each == b"." else each.decode()).encode() for each in namespaces)
    for prefix in prefixes:
        if not prefix or prefix.endswith(b"*"):
            raise InvalidRequest(f"prefix: got {prefix.decode()!r:.80}, expected the literal start of keys, without *")
    if sum(map(len, namespaces + prefixes)) > SCOPE_LIMIT_BYTES:
        raise InvalidRequest(f"the namespaces and prefixes of a token may have {SCOPE_LIMIT_BYTES} bytes in total")
    return Grant(name, TokenRole[role.upper()], bytes.fromhex(hashed), namespaces, prefixes)


def _texts(fields: Mapping[str, Any], field: str) -> tuple[bytes, ...]:
    """An empty list means no limit."""
    given = fields.get(field, [])
    items = [given] if isinstance(given, str) else given
    if not isinstance(items, list | tuple) or not all(isinstance(item, str) for item in items):
        raise InvalidRequest(f"{field}: got {given!r:.80}, expected a list of strings")
    if len(items) > SCOPE_LIMIT_COUNT:
        raise InvalidRequest(f"{field}: got {len(items)}, expected at most {SCOPE_LIMIT_COUNT}")
    try:
        return tuple(dict.fromkeys(item.encode() for item in items))
    except UnicodeError:
        raise InvalidRequest(f"{field}: must be valid Unicode") from None

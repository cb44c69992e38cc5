"""The additions that a healthy first owner applies to its own record, without a read or a transaction.

Each function returns (record to store, record to replicate, result), as a transaction at ``quorum`` would. It returns
None, and changes nothing, if the record is unusual or that transaction would read first. An ``expire_ms`` of None
keeps the key's expiry, and 0 removes it.
"""

from typing import Any, Final

from dynacache import features
from dynacache.datatypes.counter import _count_on
from dynacache.datatypes.members import Call
from dynacache.datatypes.operations import OPERATIONS
from dynacache.datatypes.sums import check_increment
from dynacache.datatypes.visible_members import visible_members
from dynacache.versioning.actors import ActorIssuer
from dynacache.versioning.collections.settled import settled
from dynacache.versioning.layout import LOCAL_AT, OWN_BASE
from dynacache.versioning.records.ttl_extension import extends, lacks_mark

_NAMES: Final = ("hash.set", "set.add", "list.push_left", "list.push_right")
PUTS: Final = frozenset(number for number, each in OPERATIONS.items() if each.name in _NAMES)
"""The operations whose new members follow from their arguments alone."""
_UNUSED: Any = None


def count(
    held: bytes, issuer: ActorIssuer, delta: int, time: int, expire_ms: int | None, now_ms: int
) -> tuple[bytes, bytes, int] | None:
    """Increment a counter. Raises InvalidRequest."""
    check_increment(delta)
    if type(delta) is not int or not held[LOCAL_AT] & OWN_BASE:
        return None
    counted = _count_on(held, issuer.writer, delta, time, expire_ms, now_ms, False, features.NEWEST_VERSION)
    return None if counted is None or (extends(held, counted[0], now_ms) and lacks_mark(held)) else counted


def put(
    held: bytes, issuer: ActorIssuer, operation: int, arguments: Any, time: int, expire_ms: int | None, now_ms: int
) -> tuple[bytes, bytes, int] | None:
    """Apply one of ``PUTS`` with unchecked arguments to a small collection. Raises InvalidRequest."""
    row = OPERATIONS[operation]
    live = settled(held) if type(held) is bytes and type(arguments) in (list, tuple) else None
    if live is None or live.type_code != row.type_code or 0 < live.expire_ms <= now_ms:
        return None
    own_dots = live.own_dots(issuer)
    if own_dots is None:
        return None
    members = visible_members(b"", row.type_code, live.pages(), _UNUSED)
    outcome = row.operate(members, row.check(arguments), Call(time, now_ms, issuer.incarnation, None, _UNUSED))
    records = live.edit(outcome.changes, own_dots, time, now_ms, expire_ms) if outcome.changes else None
    return None if records is None or type(records[0]) is not bytes else (*records, outcome.result)

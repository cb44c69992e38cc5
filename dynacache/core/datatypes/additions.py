"""The additions that a healthy first owner applies to its own record, without a read or a transaction.

They leave a record alone if it is unusual, or if a transaction at ``quorum`` would read it first.
"""

from typing import Final

from dynacache.common.datatypes.operations import HASH, LIST, OPERATIONS, SET, SORTED_SET
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.totals import INTEGER_MAXIMUM, INTEGER_MINIMUM
from dynacache.core.versioning.collections.settled import settled
from dynacache.core.versioning.records.counters import count_on

ADDING: Final = frozenset(
    number
    for number, each in OPERATIONS.items()
    if each.may_only_add and each.type_code in (SET, HASH, SORTED_SET, LIST)
)
"""The collection operations that can be plain additions."""


def count(
    held: bytes, issuer: ActorIssuer, delta: int, time: int, expire_ms: int | None, now_ms: int
) -> tuple[bytes, bytes, int] | None:
    """Increment a counter, and return (record to store, record to replicate, sum), or None.

    An ``expire_ms`` of None keeps the key's expiry, and 0 removes it.
    """
    if type(delta) is not int or not INTEGER_MINIMUM <= delta <= INTEGER_MAXIMUM:
        return None
    return count_on(held, issuer.writer, delta, time, expire_ms, now_ms, True)


def takes_additions(held: bytes, issuer: ActorIssuer, now_ms: int) -> bool:
    """Return whether a record is a settled, unexpired collection to which this process has added before."""
    live = settled(held)
    return live is not None and live.member_actor(issuer) is not None and not 0 < live.expire_ms <= now_ms

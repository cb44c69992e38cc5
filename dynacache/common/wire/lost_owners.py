"""The refusal of a request because most owners of its key are lost (``coordinator.transaction.lone_owner``).

Its flags tell a client that waiting a few seconds will not help, and whether a lower consistency level would.
"""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.common.wire.messages import BATCH, ERROR, TRANSACT
from dynacache.common.wire.replies import Error
from dynacache.common.wire.requests import ACCUMULATING, CHANGING_ONLY_TTL, only_reads
from dynacache.common.wire.rows import build, position
from dynacache.errors import NotEnoughReplicas
from dynacache.types import Level

_CODE_AT: Final = position(Error, "code")
_OWNERS_LOST_AT: Final = position(Error, "are_owners_lost")
_WORKS_AT_ONE_AT: Final = position(Error, "works_at_one")

MERGING: Final = ACCUMULATING | CHANGING_ONLY_TTL
"""The kinds of write that merge with concurrent ones: increments, collection operations and touches."""
_DEPENDENT: Final = MERGING | {BATCH, TRANSACT}


def refusal(
    consequence: str, working_level: int = 0, *, works_at_one: bool = False, is_final: bool = True
) -> NotEnoughReplicas:
    """Return the error. ``working_level`` is the highest level at which the request would run, or 0.

    Unless it ``is_final``, the owners may be back in a moment, and it is an ordinary error that clients retry.
    """
    text = f"most owners of the key are unreachable, so {consequence}"
    if working_level:
        text += f"; level {Level(working_level).name.lower()} would work"
    error = NotEnoughReplicas(text)
    error.are_owners_lost = is_final
    error.works_at_one = works_at_one
    return error


def may_depend_on_refused(request: Sequence[Any]) -> bool:
    """Return whether an unchecked request must fail if it was pipelined behind a refused one on its key.

    It could run although the earlier one could not. A plain set or delete replaces the key anyway.
    """
    return request[0] in _DEPENDENT and not only_reads(request)


def refusal_of_dependent(*, is_final: bool = True) -> NotEnoughReplicas:
    """Return the error of a request for which `may_depend_on_refused` is true. It is retried if the earlier one is."""
    return refusal("an earlier request on it was refused, and this one may depend on that", is_final=is_final)


def lacks_replicas(reply: Sequence[Any]) -> bool:
    """Return whether an unchecked reply is a `refusal`, final or not."""
    return reply[0] == ERROR and len(reply) > _CODE_AT and reply[_CODE_AT] == NotEnoughReplicas.code


def reply_for(rid: int, error: NotEnoughReplicas) -> tuple[Any, ...]:
    """Return the reply for a `refusal`."""
    return build(Error, rid, error.code, str(error), are_owners_lost=True, works_at_one=error.works_at_one)


def is_refusal(reply: Sequence[Any]) -> bool:
    """Return whether an unchecked reply is a final `refusal`."""
    if reply[0] != ERROR or len(reply) <= _WORKS_AT_ONE_AT:
        return False
    _, _, code, *_ = reply
    return bool(code == NotEnoughReplicas.code and reply[_OWNERS_LOST_AT] is True)


def error_in(reply: Sequence[Any]) -> NotEnoughReplicas:
    """Return the error of a reply for which `is_refusal` is true."""
    _, _, _, text, *_ = reply
    error = NotEnoughReplicas(str(text))
    error.are_owners_lost = True
    error.works_at_one = reply[_WORKS_AT_ONE_AT] is True
    return error

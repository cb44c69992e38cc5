"""Where a write names its consistency level, operation id and flags, and how a retry of it is marked.

A strong namespace remembers only a key's latest operation ids. It must know that a write is a retry in order to refuse
one whose first attempt it may have forgotten.
"""

from typing import Any, Final, NamedTuple

from dynacache.wire.messages import DELETE, FLAG_RETRY, INCREMENT, SET, TOUCH

__all__ = ["WRITE_FIELDS", "WriteFields", "mark_retry"]


class WriteFields(NamedTuple):
    """Positions in a message."""

    level: int
    operation_id: int
    flags: int


WRITE_FIELDS: Final = {
    SET: WriteFields(5, 11, 8),
    DELETE: WriteFields(3, 8, 5),
    TOUCH: WriteFields(4, 7, 8),
    INCREMENT: WriteFields(4, 7, 10),
}


def mark_retry(message: list[Any]) -> None:
    """Say that an earlier attempt of a write may have been applied, if its namespace can be a strong one."""
    fields = WRITE_FIELDS.get(message[0])
    if fields and len(message) > fields.operation_id and message[fields.operation_id] and not message[2][0]:
        message += [None] * (fields.flags + 1 - len(message))
        message[fields.flags] = (message[fields.flags] or 0) | FLAG_RETRY

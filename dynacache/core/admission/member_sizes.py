"""Estimates how much of a collection's record a call returns.

Members are taken to have the mean size, except for large ones. Each of those has a page to itself, so its size is
known. A read that names its members is charged for their pages. Any other read is charged for as many of the largest
members as it can return. A write is not, because many clients can read the same member but only one can pop it.
"""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.common.datatypes.listings import MEMBER_OVERHEAD_BYTES
from dynacache.common.datatypes.operations import PAGED_COUNT_AT, Operation, Reply
from dynacache.core.datatypes.visible_members import SCAN_BYTES
from dynacache.core.versioning.collections.pages import PAGE_BYTES, Pages
from dynacache.core.versioning.collections.record import Collected, member_count, unpacked_bytes

FRAMING_BYTES: Final = 10
"""What a member takes in a reply besides its content."""


def reply_bytes(record: bytes, operation: Operation, arguments: Sequence[Any], guess_bytes: int) -> int | None:
    """Return the size of the reply to a call with unchecked arguments, or None if the guess should stand."""
    record_bytes = unpacked_bytes(record)
    if record_bytes < guess_bytes:
        return record_bytes
    members = member_count(record)
    if members <= 0:  # it is read to find that it has another type
        return len(record)
    if operation.reply is Reply.SCANNED:
        return _scanned_bytes(record, record_bytes, members, arguments)
    count = _count_asked(operation.reply, arguments, members)
    if count == members or (count is None and members == 1):
        return _mean_bytes(record_bytes, members, members)
    large_bytes = 0
    if not operation.writes and isinstance(record, Collected) and (pages := record.content.pages).large_sizes:
        record_bytes -= sum(pages.large_sizes)
        large_bytes = _large_bytes(pages, operation, arguments, count)
    size_bytes = large_bytes + _mean_bytes(record_bytes, members, count or 0)
    return size_bytes if size_bytes >= guess_bytes else None  # a few members may be well above the mean


def _scanned_bytes(record: bytes, record_bytes: int, members: int, arguments: Sequence[Any]) -> int:
    """Return the size of one call of a scan, which ends with the page that reaches its count or its limit."""
    count = _count_asked(Reply.COUNTED, arguments, members) or 0
    large_sizes = record.content.pages.large_sizes if isinstance(record, Collected) else (record_bytes,)
    last_page_bytes = max(large_sizes, default=PAGE_BYTES)
    return min(min(_mean_bytes(record_bytes, members, count), SCAN_BYTES) + last_page_bytes, record_bytes)


def _mean_bytes(record_bytes: int, members: int, count: int) -> int:
    return (record_bytes - MEMBER_OVERHEAD_BYTES * members) * count // members + FRAMING_BYTES * count


def _count_asked(reply: Reply, arguments: Sequence[Any], members: int) -> int | None:
    """Return how many of a collection's members a call returns, or None if its arguments do not tell."""
    if reply is Reply.NAMED:
        return min(len(arguments[0]), members)
    if reply is Reply.ONE:
        return 1
    if reply is Reply.RANGE:
        start, stop = [*arguments, None, None][:2]
        return len(range(members)[start:stop])
    if reply is Reply.COUNTED:
        count = arguments[0] if arguments else 1
        return max(0, min(count, members)) if type(count) is int else None
    return members if reply is Reply.WHOLE else None


def _large_bytes(pages: Pages, operation: Operation, arguments: Sequence[Any], count: int | None) -> int:
    """Return the most that large members add to the reply of a read."""
    if operation.reply is Reply.NAMED:
        prefix = operation.type_code.to_bytes()
        indexes = pages.grouped(prefix + name for name in arguments[0][:ITEMS_LIMIT])
        sizes = (len(pages.pages[index]) for index in indexes)
        return sum(size for size in sizes if size > PAGE_BYTES)
    if operation.reply is Reply.PAGED and len(arguments) > PAGED_COUNT_AT:
        count = arguments[PAGED_COUNT_AT]
    return sum(pages.large_sizes[:count])

"""``KEYS`` and ``SCAN`` inside a script. The coordinator of a colocated database holds all of its keys.

A cursor names the last key of a page, which the coordinator remembers. One that it does not know starts the scan
again, because a scan may repeat keys.

Only keys that begin with the pattern's literal prefix are examined, and they count toward the script's limits. With a
token that is limited to key prefixes, the pattern must begin with one of them. A ``COUNT`` below 256 is raised to that.
"""

from typing import Final

from dynacache.common.placement.partitions import MAX_PARTITION_COUNT
from dynacache.common.wire.cursors import PAGE_LIMIT_COUNT
from dynacache.core.coordinator.transaction.programs import KeyPage, KeyQuery
from dynacache.core.redis.commands.scans import keys_of_type, parse_options
from dynacache.core.redis.plans import Cost, Steps
from dynacache.core.redis.programs import ProgramAttempt
from dynacache.core.redis.replies import Reply

_LEAST_COUNT: Final = 256
"""Finding the start of a page takes too long for smaller ones."""
_KEY_WORK: Final = 2
"""Examining a key counts as reading this many members."""
_CURSORS_LIMIT: Final = 1_024
_CURSOR_IDS: Final = 2**30
"""Keeps a cursor within the 14 digits that Lua prints of a number."""


def keys(program: ProgramAttempt, pattern: bytes) -> Steps[list[bytes]]:
    """Answer ``KEYS``."""
    found: list[bytes] = []
    after = b""
    while True:
        page = yield from _read_page(program, pattern, after, PAGE_LIMIT_COUNT)
        found += page.keys
        after = page.last
        if not after:
            return found


def scan(program: ProgramAttempt, cursor: bytes, *rest: bytes) -> Steps[Reply]:
    """Answer ``SCAN``."""
    options = parse_options(cursor, rest, b"TYPE")
    pattern = b"*" if options.pattern is None else options.pattern
    after = _cursors(program).get((program.namespace, options.cursor), b"")
    page = yield from _read_page(program, pattern, after, min(max(options.count, _LEAST_COUNT), PAGE_LIMIT_COUNT))
    found = page.keys
    if options.type_name is not None:
        qualified = yield from keys_of_type(list(map(program.key, found)), options.type_name.lower())
        found = [key.removeprefix(program.head) for key in qualified]
    next_cursor = _save_cursor(program, page.last) if page.last else 0
    return [b"%d" % next_cursor, found]


def _read_page(program: ProgramAttempt, pattern: bytes, after: bytes, count: int) -> Steps[KeyPage]:
    if not pattern:  # matches only the empty key, which cannot exist
        return KeyPage(keys=[], last=b"", examined=0)
    page = program.scope.list_keys(KeyQuery(program.namespace, pattern, after, count))
    yield Cost(items=int(_KEY_WORK * page.examined), size_bytes=sum(map(len, page.keys)))
    return page


def _cursors(program: ProgramAttempt) -> dict[tuple[str, int], bytes]:
    cursors: dict[tuple[str, int], bytes] = program.state.setdefault("cursors", {})
    return cursors


def _save_cursor(program: ProgramAttempt, last_key: bytes) -> int:
    """Return a new cursor. Outside a script it means the start of the database."""
    cursors = _cursors(program)
    cursor = program.random.randrange(1, _CURSOR_IDS) * MAX_PARTITION_COUNT
    while cursors.setdefault((program.namespace, cursor), last_key) != last_key:
        cursor += MAX_PARTITION_COUNT
    if len(cursors) > _CURSORS_LIMIT:
        oldest = next(iter(cursors))
        del cursors[oldest]
    return cursor

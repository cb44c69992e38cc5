"""The commands ``SORT`` and ``SORT_RO``."""

from collections.abc import Sequence
from itertools import chain
from typing import Final

import attrs

from dynacache.common.datatypes.operations import LIST, SET, SORTED_SET
from dynacache.core.redis import native
from dynacache.core.redis.arguments import INTEGER_MAX, double, each_option, integer
from dynacache.core.redis.client import Caller
from dynacache.core.redis.commands.bulk import LISTED_BYTES, in_order, mapped, reading_cost, replace
from dynacache.core.redis.commands.common import SEVERAL_KEYS, reply_cost
from dynacache.core.redis.commands.hashes import get_field
from dynacache.core.redis.mapping import element_bytes, member_bytes, stored_element
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Cost, Steps, each, or_none
from dynacache.core.redis.replies import WRONG_TYPE, CommandError, Reply, slices_of
from dynacache.core.redis.table import READ, WRITE, Group

command = Group("Keys")

_OPTIONS: Final = {b"ASC": 0, b"DESC": 0, b"ALPHA": 0, b"LIMIT": 2, b"BY": 1, b"GET": 1}
_ELEMENT_ITSELF: Final = b"#"
_NOT_NUMBERS: Final = "ERR One or more scores can't be converted into double"
_NOTE: Final = f"{SEVERAL_KEYS} `ALPHA` compares bytes."


@attrs.frozen(kw_only=True)
class _SortOptions:
    by_pattern: bytes | None
    get_patterns: list[bytes]
    is_alphabetic: bool
    is_descending: bool
    limit: slice
    target: bytes | None
    """The key that ``STORE`` names."""
    extra_columns: int
    """The number of values that ``BY``, ``GET`` and ``STORE`` add to each element in memory."""


def _parse_options(arguments: Sequence[bytes], *, may_store: bool) -> _SortOptions:
    known = _OPTIONS | {b"STORE": 1} if may_store else _OPTIONS
    given = {}
    get_patterns: list[bytes] = []
    is_descending = False
    extra_columns = 0
    for name, values in each_option(arguments, known):
        given[name] = values
        if name == b"GET":
            get_patterns += values
        if name in (b"ASC", b"DESC"):
            is_descending = name == b"DESC"
        if name in (b"BY", b"GET", b"STORE"):
            extra_columns += 1
    (by_pattern,) = given.get(b"BY", [None])
    (target,) = given.get(b"STORE", [None])
    offset, count = map(integer, given.get(b"LIMIT", (b"0", b"-1")))
    start = max(offset, 0)
    stop = None if count < 0 else min(start + count, INTEGER_MAX)
    return _SortOptions(
        by_pattern=by_pattern,
        get_patterns=get_patterns or [_ELEMENT_ITSELF],
        is_alphabetic=b"ALPHA" in given,
        is_descending=is_descending,
        limit=slice(start, stop),
        target=target,
        extra_columns=extra_columns,
    )


@command("SORT", -2, f"{WRITE} other_keys", may_store=True, note=_NOTE)
@command("SORT_RO", -2, f"{READ} other_keys", may_store=False, note=_NOTE)
def _sort(client: Caller, key: bytes, *rest: bytes, may_store: bool) -> Steps[Reply]:
    options = _parse_options(rest, may_store=may_store)
    key = client.key(key)
    entry: Entry = yield native.fetch(key)
    is_sorted = options.by_pattern is None or b"*" in options.by_pattern  # a constant pattern means "do not sort"
    if is_sorted or entry.type_code == SET:
        elements = yield from _read_elements(key, entry, slice(0, None), options.extra_columns)
        if is_sorted:
            elements = yield from _sort_by_weight(client, elements, options)
        elements = elements[_ascending_limit(options)]
    else:
        elements = yield from _read_elements(key, entry, _ascending_limit(options), options.extra_columns)
    if options.is_descending:
        elements.reverse()
    values = yield from _look_up_all(client, options.get_patterns, elements)
    if options.target is None:
        return values
    stored = yield from mapped(lambda value: stored_element(value or b""), values)
    yield from replace(client, client.key(options.target), "list.push_right", stored)
    return len(values)


def _ascending_limit(options: _SortOptions) -> slice:
    """Return the slice of the ascending order that ``LIMIT`` selects. With ``DESC``, it counts from the end."""
    start = options.limit.start
    stop = options.limit.stop
    if not options.is_descending:
        return options.limit
    if start == stop:
        return slice(0, 0)
    return slice(0 if stop is None else -stop, -start or None)


def _read_elements(key: bytes, entry: Entry, indexes: slice, extra_columns: int) -> Steps[list[bytes]]:
    """Read a slice of a list or sorted set, or all of a set. Each element gets memory for an index and a weight."""
    read = entry.part(len(range(entry.members)[indexes]))
    yield reading_cost([read], read.memory_bytes(per_member=(2 + extra_columns) * LISTED_BYTES + 24))
    if entry.type_code == LIST:
        stored = yield native.listing(key, "list.range", indexes.start, indexes.stop)
        return (yield from mapped(element_bytes, stored))
    if entry.type_code == SET:
        members = yield native.listing(key, "set.members")
        members = yield from mapped(member_bytes, members)
        return (yield from in_order(members))
    if entry.type_code == SORTED_SET:
        scored = yield native.listing(key, "sorted_set.range", indexes.start, indexes.stop)
        return (yield from mapped(member_bytes, scored, width=2))
    if entry.found:
        raise CommandError(WRONG_TYPE)
    return []


def _sort_by_weight(client: Caller, elements: list[bytes], options: _SortOptions) -> Steps[list[bytes]]:
    """Sort elements in ascending order of their weights. The elements themselves break ties."""
    weights: Sequence[bytes | float | None]
    weights = yield from _look_up(client, options.by_pattern or _ELEMENT_ITSELF, elements)
    if not options.is_alphabetic:
        weights = yield from mapped(_number_weight, weights)
    elif options.by_pattern is not None:
        weights = yield from mapped(_text_weight, weights)
    indexes = list(range(len(elements)))
    indexes = yield from in_order(indexes, key=lambda index: (weights[index], elements[index]))
    return [elements[index] for index in indexes]


def _text_weight(weight: bytes | None) -> bytes:
    """Return a sort key that puts a missing weight before an empty one."""
    return b"" if weight is None else b"\0" + weight


def _number_weight(weight: bytes | None) -> float:
    return double(weight or b"0", _NOT_NUMBERS)


def _look_up_all(client: Caller, patterns: list[bytes], elements: list[bytes]) -> Steps[list[bytes | None]]:
    """Return the value of every pattern for the first element, then for the second, and so on."""
    columns = []
    size_bytes = 0
    for pattern in patterns:
        column = yield from _look_up(client, pattern, elements)
        columns.append(column)
        size_bytes += _reply_bytes(column)
        yield reply_cost(client, size_bytes)
    rows = zip(*columns, strict=True)
    return list(chain.from_iterable(rows))


def _look_up(client: Caller, pattern: bytes, elements: Sequence[bytes]) -> Steps[list[bytes | None]]:
    """Return the value that a pattern such as ``weight_*`` or ``user_*->name`` names for each element."""
    if pattern == _ELEMENT_ITSELF:
        return list(elements)
    prefix, star, suffix = pattern.partition(b"*")
    if not star:
        return [None] * len(elements)
    hash_suffix, _, field = suffix.partition(b"->")

    def read(element: bytes) -> Ask:
        if field:
            return get_field(client, prefix + element + hash_suffix, field)
        return native.get(client.key(prefix + element + suffix))

    values: list[bytes | None] = []
    size_bytes = 0
    yield Cost(writes=4 * len(elements))
    for part in slices_of(elements):
        outcomes = yield each([read(element) for element in part])
        found = list(map(or_none, outcomes))
        size_bytes += _reply_bytes(found)
        yield reply_cost(client, size_bytes)
        values += found
    return values


def _reply_bytes(values: Sequence[bytes | None]) -> int:
    content_bytes = sum(map(len, filter(None, values)))
    return 8 * len(values) + content_bytes

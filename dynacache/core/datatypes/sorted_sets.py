"""The sorted set: members ordered by (score, member).

A member has a score cell, ``[score as msgpack]``, and one increment cell per actor, ``[0xc1][subtotal as msgpack]``.
Its score is the newest score cell plus all increments. Integral scores are packed as integers, usually in one to five
bytes.

No score is NaN. Adding opposite infinities is refused, and if a merge brings them together, the newest wins. As in a
hash, an increment concurrent with a set or remove brings back its actor's earlier increments.

Ranks, ranges and counts use a cached order (``Members.ordered``). A score bound is a tuple of one element, which sorts
before every member with that score.
"""

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgpack

from dynacache.common.datatypes.codes import ABOVE_MINIMUM as ABOVE_MINIMUM
from dynacache.common.datatypes.codes import BELOW_MAXIMUM as BELOW_MAXIMUM
from dynacache.common.datatypes.codes import COUNT_CHANGED as COUNT_CHANGED
from dynacache.common.datatypes.codes import ONLY_HIGHER as ONLY_HIGHER
from dynacache.common.datatypes.codes import ONLY_LOWER as ONLY_LOWER
from dynacache.common.datatypes.codes import ONLY_NEW as ONLY_NEW
from dynacache.common.datatypes.codes import ONLY_PRESENT as ONLY_PRESENT
from dynacache.common.datatypes.listings import Listing
from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.totals import total
from dynacache.core.datatypes.members import (
    Call,
    MemberCell,
    MemberChange,
    Members,
    Order,
    Ordered,
    Outcome,
    in_parts,
    is_long,
    parts_of,
    removed,
    replaced,
)
from dynacache.core.datatypes.removals import remove_between
from dynacache.core.datatypes.samples import sampled
from dynacache.core.datatypes.sums import each_actor_once, own_increments
from dynacache.errors import InvalidRequest

INCREMENT: Final = 0xC1
"""The first byte of an increment cell: msgpack never uses it."""
_EXACT_INTEGERS: Final = 2.0**53
_unpack = msgpack.unpackb


def _score(cells: Sequence[MemberCell]) -> float:
    if len(cells) == 1:
        return _only_score(cells[0].payload)
    return _sum(_addends([cell.payload for cell in each_actor_once(cells, INCREMENT)]))


def _only_score(payload: bytes) -> float:
    return float(_unpack(payload[1:] if payload[0] == INCREMENT else payload))


BY_SCORE: Final = Order(
    "score", lambda member, cells: (_score(cells), member), lambda member, payload: (_only_score(payload), member)
)
BY_MEMBER: Final = Order(
    "member", lambda member, cells: (member, _score(cells)), lambda member, payload: (member, _only_score(payload))
)


def add(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add members or change their scores, and return how many are new."""
    entries, conditions = arguments
    if not conditions:  # the old scores do not matter
        scores = dict(zip(entries[1::2], entries[::2], strict=True))
        changes = [replaced(members, member, _pack_score(score)) for member, score in scores.items()]
        return Outcome(sum(not change.replaces for change in changes), changes)
    written: dict[bytes, float] = {}
    new = changed = 0
    for score, member in zip(entries[::2], entries[1::2], strict=True):
        old = written[member] if member in written else _score_of(members, member)
        if _is_wanted(conditions, old, score):
            written[member] = score
            new += old is None
            changed += old != score
    changes = [replaced(members, member, _pack_score(score)) for member, score in written.items()]
    return Outcome(changed if conditions & COUNT_CHANGED else new, changes)


def increment(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Add to a member's score, which defaults to 0, and return the new score."""
    member, by = arguments
    held = members.cells(member)
    cells = each_actor_once(held, INCREMENT)
    own = own_increments(held, INCREMENT, call.actor)
    own_addends = [by, *_addends([cell.payload for cell in own[:1]])]
    _check_sum(own_addends)
    written = bytes([INCREMENT]) + _pack_score(_sum(own_addends))
    addends = _addends([written, *(cell.payload for cell in cells if cell not in own)])
    _check_sum(addends)
    return Outcome(_sum(addends), [MemberChange(member, written, tuple([cell.dot for cell in own]), True, True)])


def sum_increments(payloads: Sequence[bytes]) -> bytes:
    """Return the payload of one increment that equals several."""
    return bytes([INCREMENT]) + _pack_score(_sum(_addends(payloads)))


def remove(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove members, and return how many existed."""
    changes = removed(members, dict.fromkeys(arguments[0]))
    return Outcome(len(changes), changes)


def scores(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the score of each member, or None if it is missing."""
    return Outcome([_score_of(members, member) for member in arguments[0]])


def size(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of members."""
    return Outcome(len(members))


def rank(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return [rank, score] of a member, or None. With `reverse`, ranks count from the highest score."""
    member, reverse = arguments
    score = _score_of(members, member)
    if score is None:
        return Outcome(None)
    place = members.ordered(BY_SCORE).bisect_left((score, member))
    return Outcome([len(members) - 1 - place if reverse else place, score])


def get_range(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the members of a slice of ranks, each followed by its score."""
    start, stop, reverse = arguments
    return Outcome(in_parts(members, _slice(members.ordered(BY_SCORE), start, stop, reverse), _flat))


def list_entries(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return all members in no order, each followed by its score. This needs no sorted view."""
    parts = (_flat(BY_SCORE.places(part)) for part in parts_of(members))
    return Outcome(Listing(parts) if is_long(members) else [item for part in parts for item in part])


def scan(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the next cursor, or 0 at the end, followed by about `count` members, each with its score."""
    count, cursor = arguments
    found, cursor = members.scan(cursor, count)
    return Outcome([cursor, *_flat(sorted(BY_SCORE.places(found)))])  # Redis scans a small set in order too


def random(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` distinct members, drawn at random, each followed by its score."""

    def with_scores(names: list[bytes]) -> list[bytes | float]:
        return _flat((_score(members.cells(name)), name) for name in names)

    return Outcome(sampled(members, arguments[0], call.random, with_scores))


def range_by_score(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return up to `count` members in a score range, from `offset`, each followed by its score."""
    minimum, maximum, exclusive, reverse, offset, limit = arguments
    ordered = members.ordered(BY_SCORE)
    low, high = _between(ordered, minimum, maximum, exclusive)
    return Outcome(in_parts(members, _page(ordered, low, high, reverse, offset, limit), _flat))


def range_by_member(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the members in a lexicographic range, each followed by its score."""
    minimum, maximum, exclusive, reverse, offset, limit = arguments
    ordered = members.ordered(BY_MEMBER)
    low, high = _between_members(ordered, minimum, maximum, exclusive)
    found = _page(ordered, low, high, reverse, offset, limit)
    return Outcome(in_parts(members, found, lambda places: [part for place in places for part in place]))


def count(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of members in a score range."""
    low, high = _between(members.ordered(BY_SCORE), *arguments)
    return Outcome(max(high - low, 0))


def count_by_member(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return the number of members in a lexicographic range."""
    low, high = _between_members(members.ordered(BY_MEMBER), *arguments)
    return Outcome(max(high - low, 0))


def pop_min(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` members with the lowest scores and return them, each followed by its score."""
    return _taken(_slice(members.ordered(BY_SCORE), 0, arguments[0], False))


def pop_max(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove up to `count` members with the highest scores and return them, each followed by its score."""
    return _taken(_slice(members.ordered(BY_SCORE), 0, arguments[0], True))


def remove_range(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove a slice of ranks, and return how many members it had."""
    start, stop = arguments
    ordered = members.ordered(BY_SCORE)
    low, high, _ = slice(start, stop).indices(len(ordered))
    return _removed(members, ordered, low, high, call)


def remove_by_score(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Remove a score range, and return how many members it had."""
    ordered = members.ordered(BY_SCORE)
    return _removed(members, ordered, *_between(ordered, *arguments), call)


def _score_of(members: Members, member: bytes) -> float | None:
    cells = members.cells(member)
    return _score(cells) if cells else None


def _is_wanted(conditions: int, old: float | None, score: float) -> bool:
    if old is None:
        return not conditions & ONLY_PRESENT
    if conditions & ONLY_HIGHER:
        return score > old
    if conditions & ONLY_LOWER:
        return score < old
    return not conditions & ONLY_NEW


def _pack_score(score: float) -> bytes:
    return pack(int(score) if abs(score) <= _EXACT_INTEGERS and score.is_integer() else score)


def _addends(payloads: Iterable[bytes]) -> list[float]:
    """Return the newest score and all increments, the newest first."""
    addends = []
    scored = False
    for payload in payloads:
        if payload[0] == INCREMENT:
            addends.append(float(_unpack(payload[1:])))
        elif not scored:
            scored = True
            addends.append(float(_unpack(payload)))
    return addends


def _sum(addends: list[float]) -> float:
    """Return the sum, or the newest infinity if there is one."""
    return next((addend for addend in addends if math.isinf(addend)), None) or float(total(addends))


def _check_sum(addends: list[float]) -> None:
    if math.inf in addends and -math.inf in addends:
        raise InvalidRequest("the resulting score would be NaN: the sum of opposite infinities")


def _between(ordered: Ordered, minimum: float, maximum: float, exclusive: int) -> tuple[int, int]:
    """Return the ranks [low, high) of a score range."""
    low = _first_place(ordered, minimum, bool(exclusive & ABOVE_MINIMUM))
    return low, _first_place(ordered, maximum, not exclusive & BELOW_MAXIMUM)


def _between_members(ordered: Ordered, minimum: bytes | None, maximum: bytes | None, exclusive: int) -> tuple[int, int]:
    """Return the ranks [low, high) of a lexicographic range."""
    low = 0
    high = len(ordered)
    if minimum is not None:  # a zero byte makes the next possible member
        low = ordered.bisect_left((minimum + b"\0" if exclusive & ABOVE_MINIMUM else minimum,))
    if maximum is not None:
        high = ordered.bisect_left((maximum if exclusive & BELOW_MAXIMUM else maximum + b"\0",))
    return low, high


def _first_place(ordered: Ordered, score: float, above: bool) -> int:
    """Return the first rank with at least this score, or with a higher one if ``above``."""
    if not above:
        return ordered.bisect_left((score,))
    return len(ordered) if score == math.inf else ordered.bisect_left((math.nextafter(score, math.inf),))


def _slice(ordered: Ordered, start: int, stop: int | None, reverse: bool) -> list[Any]:
    """Return a Python slice of the order, or of its reverse."""
    low, high, _ = slice(start, stop).indices(len(ordered))
    return _page(ordered, 0, len(ordered), reverse, low, max(high - low, 0))


def _page(ordered: Ordered, low: int, high: int, reverse: bool, offset: int, limit: int | None) -> list[Any]:
    """Return up to ``limit`` entries of [low, high), skipping ``offset``. ``reverse`` starts at the top."""
    if reverse:
        high = max(high - offset, 0)
        low = low if limit is None else max(low, high - limit)
        return list(ordered[low:high])[::-1]
    low += offset
    return list(ordered[low : high if limit is None else min(high, low + limit)])


def _flat(places: Iterable[tuple[float, bytes]]) -> list[bytes | float]:
    return [part for score, member in places for part in (member, score)]


def _removed(members: Members, ordered: Ordered, low: int, high: int, call: Call) -> Outcome:
    if low >= high:
        return Outcome(0)
    return remove_between(BY_SCORE, ordered[low], ordered[high - 1], None, members, (), call)


def _taken(places: list[tuple[float, bytes]]) -> Outcome:
    return Outcome(_flat(places), [MemberChange(member, None, None) for _, member in places])

"""Removes a range of a sort order over several turns (``Outcome.rest``).

The cost is the number of pages decoded. A small range is scattered over the pages, so it is removed from its start in
small batches. A large one is removed by scanning all pages. A member that is added or rescored in the meantime is
concurrent with the call, and may or may not be removed.
"""

from functools import partial
from typing import Any, Final

from dynacache.core.datatypes.members import Call, MemberChange, Members, Operate, Order, Outcome

SCATTERED: Final = 256
"""The number of scattered members removed per turn."""

LOOKED_AT: Final = 512
"""The number of members scanned per turn."""

_FEW: Final = 32
"""Removing one scattered member costs as much as scanning this many."""


def remove_between(
    order: Order, first: Any, last: Any, start: Any, members: Members, arguments: Any, call: Call
) -> Outcome:
    """Remove the members from sort key ``first`` to ``last``, inclusive.

    A sort key is a tuple that ends with its member. ``start`` is the scan cursor, initially None.
    """
    if start is None:
        ordered = members.ordered(order)
        low = ordered.bisect_left(first)
        high = ordered.bisect_right(last)
        if high - low <= SCATTERED or (high - low) * _FEW <= len(members):
            following = min(high, low + SCATTERED)
            rest = partial(remove_between, order, ordered[following], last, None) if following < high else None
            return _removed(ordered[low:following], rest)
    found, start = members.part(start, LOOKED_AT)
    places = [place for place in order.places(found) if first <= place <= last]
    return _removed(places, None if start is None else partial(remove_between, order, first, last, start))


def _removed(places: list[Any], rest: Operate | None) -> Outcome:
    return Outcome(len(places), [MemberChange(place[-1], None, None) for place in places], rest)

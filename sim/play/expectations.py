"""The table ``[expect]``: its names, and what each of them bounds."""

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from ..faults import values
from ..faults.values import Mistake, unexpected
from .counts import OPTIONAL, Totals
from .load import Kind, Load
from .scenario import Bound

SLOWEST: Final = "slowest_call"
NAMES: Final = (*Totals._fields, SLOWEST)

NEEDS: Final[Mapping[str, Sequence[Sequence[Kind]]]] = {
    **{kind.failures: [[kind]] for kind in Kind},
    **{name: [kinds] for name, kinds in OPTIONAL.items()},
    "deleted_reads": [[Kind.GET], [Kind.DELETE]],
    "invalidated_reads": [[Kind.GET, Kind.CACHED], [Kind.INVALIDATE_TAG]],
    "misses": [[Kind.GET]],
    "expired_after_renewal": [[Kind.TOUCH]],
    "lost_increments": [[Kind.INCREMENT]],
    "lost_members": [[Kind.ADD_MEMBER]],
    "adds_with_two_winners": [[Kind.ADD]],
}
"""Without a call from each of its groups a count is always zero, so its bound would be met in vain."""
_LOSSES: Final = ("lost_writes", "lost_increments", "lost_members", "lost_jobs")


def read_bounds(value: object, load: Load) -> dict[str, Bound]:
    """Return the bounds by name. Raises Mistake."""
    table = values.table(value, "expect", NAMES)
    if "lost_additions" in table and not load.cart_kinds:
        raise Mistake(
            "lost_additions is always 0, because the load has no carts; add merge to the mix", "lost_additions"
        )
    for name in table:
        for kinds in NEEDS.get(name, ()):
            if load.mix.keys().isdisjoint(kinds):
                missing = " or ".join(kinds)
                raise Mistake(f"{name} is always 0, because the load has no {missing}; add it to the mix", name)
    return {name: _bound(each, name) for name, each in table.items()}


def needs_success(expected: Mapping[str, Bound]) -> bool:
    """Return whether a run fails if all its calls do. It does not if the file expects failed calls."""
    return not any(name.startswith("failed_") and bound.least for name, bound in expected.items())


def counted_as(name: str, expected: Collection[str]) -> tuple[str, ...]:
    """Return the counts whose sum a bound applies to. Misses are stale reads unless they have their own bound."""
    return (name, "misses") if name == "stale_reads" and "misses" not in expected else (name,)


def measured(name: str, expected: Collection[str], totals: Totals, slowest_s: float) -> float:
    """Return the figure of a run that a bound applies to."""
    return slowest_s if name == SLOWEST else sum(getattr(totals, each) for each in counted_as(name, expected))


def unbounded_losses(expected: Collection[str], totals: Totals) -> dict[str, int]:
    """Return the counts of lost data that are above zero, and that no bound applies to."""
    losses = {name: getattr(totals, name) for name in _LOSSES}
    if "lost_at_rest" in expected and totals.lost_at_rest == totals.lost_writes:
        del losses["lost_writes"]
    return {name: count for name, count in losses.items() if count and name not in expected}


def _bound(value: object, name: str) -> Bound:
    """Read a maximum, or a table with ``min`` and ``max``."""
    given = value if isinstance(value, dict) else {"max": value}
    if not given or given.keys() - {"min", "max"}:
        raise unexpected(name, value, "a maximum, or a range such as { min = 1, max = 10 }")
    limits = {side: _limit(limit, name) for side, limit in given.items()}
    bound = Bound(limits.get("min", 0), limits.get("max", math.inf))
    if bound.least > bound.most:
        raise unexpected(name, value, "min to be at most max")
    return bound


def _limit(value: object, name: str) -> float:
    return values.duration(value, name, 0, 60) if name == SLOWEST else values.whole(value, name, 0, 10**9)

"""The share of operations that each invariant checked, by the number of faults that they met.

An operation counts as checked unless the checker excluded it, or used an exemption for it. An exclusion is counted as
an exemption too. Invariants about the stores and the membership examine no single operation, so they have no share.
"""

import enum
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from .exemptions import Exemption, count, exempt, total_used
from .names import titled

_EXAMINED = "examined"
_CHECKED = "checked"
_COLUMN = 18


class Faults(enum.IntEnum):
    """How many faults were active."""

    NONE = 0
    ONE = 1
    SEVERAL = 2


@contextmanager
def examining(invariant: str, faults: Faults, exclusion: Exemption | None = None) -> Iterator[None]:
    """Count the one operation that is examined inside the block."""
    before = total_used()
    exempt(invariant, exclusion)
    yield
    count(_counter(_EXAMINED, invariant, faults))
    if total_used() == before:
        count(_counter(_CHECKED, invariant, faults))


def examined(invariant: str, faults: Faults, exclusion: Exemption | None = None) -> None:
    """Count an operation that a checker has examined together with others."""
    with examining(invariant, faults, exclusion):
        pass


def shares(coverage: Mapping[str, int]) -> dict[str, dict[Faults, tuple[int, int]]]:
    """Return, by invariant and number of faults, how many operations were checked and how many were examined."""
    invariants = {name.split()[1] for name in coverage if name.startswith(f"{_EXAMINED} ")}
    return {
        invariant: {
            faults: (
                coverage.get(_counter(_CHECKED, invariant, faults), 0),
                coverage.get(_counter(_EXAMINED, invariant, faults), 0),
            )
            for faults in Faults
        }
        for invariant in sorted(invariants, key=lambda name: int(name.removeprefix("I")))
    }


def table(coverage: Mapping[str, int]) -> list[str]:
    """Return the lines of a table of the shares, with their sums last. It is empty if nothing was examined."""
    rows = shares(coverage)
    if not rows:
        return []
    sums = {
        faults: (sum(row[faults][0] for row in rows.values()), sum(row[faults][1] for row in rows.values()))
        for faults in Faults
    }
    lines = [_line("checked", ["no fault", "one fault", "several faults"])]
    rows["all"] = sums
    return lines + [_line(name, [_share(*row[each]) for each in Faults]) for name, row in rows.items()]


def _counter(what: str, invariant: str, faults: Faults) -> str:
    return f"{what} {invariant} with faults: {faults.name.lower()}"


def _share(checked: int, examined: int) -> str:
    return f"{100 * checked // examined}% of {examined}" if examined else "-"


def _line(name: str, cells: list[str]) -> str:
    return f"{titled(name):37}" + "".join(cell.rjust(_COLUMN) for cell in cells)

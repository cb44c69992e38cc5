"""Long work in bounded steps.

A *walk* is a generator over ``Table.batches`` that yields the work units of each step. Examining an entry costs 1.
"""

from collections.abc import Iterator


def advance(walk: Iterator[int], budget: int) -> int:
    """Take steps until the budget is spent; return the work done. Less than the budget means that the walk ended."""
    done = 0
    while done < budget and (work := next(walk, None)) is not None:
        done += work or 2  # A batch may be empty.
    return done

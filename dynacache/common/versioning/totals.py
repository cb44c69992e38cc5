"""The sum of subtotals.

It does not depend on their order, so replicas with the same subtotals return the same number.
"""

import math
import sys
from collections.abc import Iterable
from fractions import Fraction
from typing import Final

INTEGER_MAXIMUM: Final = 2**63 - 1

INTEGER_MINIMUM: Final = -(2**63)

Number = int | float


def total(numbers: Iterable[Number]) -> Number:
    """Return the sum: an int clamped to 64 signed bits, or a finite float if any number is a float."""
    listed = list(numbers)
    if all(isinstance(number, int) for number in listed):
        return int(min(max(sum(listed), INTEGER_MINIMUM), INTEGER_MAXIMUM))
    try:
        return math.fsum(listed)
    except OverflowError:
        return _exact_total(listed)


def _exact_total(numbers: list[Number]) -> float:
    """Return the sum without intermediate overflow, clamped to the largest float."""
    exact = sum(map(Fraction, numbers), Fraction())
    try:
        return float(exact)
    except OverflowError:
        return sys.float_info.max if exact > 0 else -sys.float_info.max

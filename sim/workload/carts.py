"""Shoppers who read a cart with its siblings, think for a moment, and then set or delete it with that context.

Each value is the number of its operation. An audit reads every cart once the faults have ended.
"""

from collections.abc import Iterator
from typing import Final

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws
from .operations import Operation

AUDIT: Final = "audit"
_FIRST_NUMBER: Final = 9_500_000
_CARTS: Final = 12
_VISITS_PER_S: Final = 12
_ACTIONS: Final = (("set", 0.85), ("delete", 0.15))
_LONGEST_THOUGHT_S: Final = 1.0


def draw(options: Options, *, until_s: float, audit_s: float) -> Iterator[Operation]:
    """Yield the visits and the audit."""
    stream = Draws(options.seed).stream("carts")
    visits = int(until_s * _VISITS_PER_S)
    for index in range(visits):
        arguments = {
            "name": f"cart{stream.integer(1, _CARTS)}",
            "action": stream.weighted(_ACTIONS),
            "thought_s": round(stream.uniform(0.0, _LONGEST_THOUGHT_S), 3),
        }
        at_s = round((index + 1) / _VISITS_PER_S, 3)
        yield Operation(_FIRST_NUMBER + index, at_s, index % options.clients, OperationKind.CART, b"", arguments)
    for cart in range(1, _CARTS + 1):
        arguments = {"name": f"cart{cart}", "action": AUDIT}
        yield Operation(_FIRST_NUMBER + visits + cart, audit_s, 0, OperationKind.CART, b"", arguments)

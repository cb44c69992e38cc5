"""Validates the staleness model against three real nodes with the same delays.

Each pair of a write and a read has a virtual second to itself. Real nodes differ from the model in two ways: a
hedged read asks one more owner when an answer is late, and messages on a connection stay in order.
"""

from typing import Any

from dynacache.common.wire.messages import GET, PAYLOAD_RAW, SET
from dynacache.types import Level

from ...scenario.draws import Draws
from .lean_wire import LeanWire
from .staleness import Latency

_NODES = 3
_LEVELS = {1: Level.ONE, 2: Level.QUORUM, 3: Level.ALL}


def observe(r: int, w: int, latency: Latency, *, seed: int = 1, trials: int = 400) -> float:
    """Return the share of stale reads right after the acknowledgement. Raises ValueError unless r and w are 1 to 3."""
    if r not in _LEVELS or w not in _LEVELS:
        raise ValueError(f"r and w: got {r} and {w}, expected 1 to {_NODES}")
    draws = Draws(seed)
    legs = draws.stream("legs")
    readers = draws.stream("readers")
    wire = LeanWire(_NODES, delay=lambda _, __: latency.draw_ms(legs) / 1000)
    writer, *_ = names = list(wire.nodes)
    stale = 0
    for number in range(trials):
        key = b"key %d" % (number % 16)
        _ask(wire, writer, [SET, key, PAYLOAD_RAW, b"before", int(Level.ALL)])
        wire.run(0.5)
        _ask(wire, writer, [SET, key, PAYLOAD_RAW, b"after", int(_LEVELS[w])])
        reply = _ask(wire, readers.choice(names), [GET, key, int(_LEVELS[r])])
        stale += reply[3] == b"before"
        wire.run(0.5)
    return stale / trials


def _ask(wire: LeanWire, name: str, message: list[Any]) -> Any:
    rids = wire.ask(name, [message])
    wire.run_until_replied(rids)
    return wire.replies.pop(rids[0])

"""A member record, and the total order that decides which of two wins.

The generation grows with every process start. The incarnation grows when the node refutes an accusation. A view always
keeps the larger record, so it does not depend on the order or repetition of messages.

The order is (generation, incarnation, state precedence). Address and description break ties between two processes with
one name. At equal incarnations the worse state wins, since only the node itself may refute it (SWIM, Das et al. 2002,
section 4.2). A node announces LEFT itself, with `stopped` if it stays in the ring.
"""

from __future__ import annotations

import enum
from typing import Final

import attrs

Address = tuple[str, int]
"""A host name or textual IP address, and a port."""

NODE_ID_LIMIT_BYTES: Final = 64
ZONE_LIMIT_BYTES: Final = 64
ADDRESS_HOST_LIMIT_BYTES: Final = 255
GENERATION_LIMIT: Final = 2**64
INCARNATION_LIMIT: Final = 2**32
_WEIGHT_LIMIT: Final = 2**32
_VERSION_LIMIT: Final = 256


class Liveness(enum.IntEnum):
    """A node's liveness. The numbers are part of the wire protocol."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


PRECEDENCE: Final[dict[tuple[Liveness, bool], int]] = {
    (Liveness.ALIVE, False): 0,
    (Liveness.SUSPECT, False): 1,
    (Liveness.DEAD, False): 2,
    (Liveness.LEFT, True): 3,
    (Liveness.LEFT, False): 4,
}
"""Which (state, stopped) wins at an equal (generation, incarnation). Other pairs are invalid."""


@attrs.frozen
class Member:
    """A record about one node. Raises ValueError for a field out of range.

    `weight` is its relative share of the data. It speaks versions `protocol_minimum` to `protocol_maximum`.
    """

    node_id: str
    host: str
    port: int
    generation: int
    incarnation: int = 0
    state: Liveness = Liveness.ALIVE
    stopped: bool = False
    zone: str = ""
    weight: int = 1
    protocol_minimum: int = 1
    protocol_maximum: int = 1

    def __attrs_post_init__(self) -> None:
        _check_text("node_id", self.node_id, 1, NODE_ID_LIMIT_BYTES)
        _check_text("host", self.host, 1, ADDRESS_HOST_LIMIT_BYTES)
        _check_text("zone", self.zone, 0, ZONE_LIMIT_BYTES)
        _check_number("port", self.port, 0, 65_536)
        _check_number("generation", self.generation, 0, GENERATION_LIMIT)
        _check_number("incarnation", self.incarnation, 0, INCARNATION_LIMIT)
        _check_number("weight", self.weight, 1, _WEIGHT_LIMIT)
        _check_number("protocol_minimum", self.protocol_minimum, 0, _VERSION_LIMIT)
        _check_number("protocol_maximum", self.protocol_maximum, self.protocol_minimum, _VERSION_LIMIT)
        if (self.state, self.stopped) not in PRECEDENCE:
            raise ValueError(
                f"state {self.state!r} with stopped={self.stopped!r}: only a node that LEFT can be stopped"
            )

    @property
    def address(self) -> Address:
        """Where the node listens."""
        return (self.host, self.port)

    @property
    def version(self) -> tuple[int, int]:
        """(generation, incarnation)."""
        return (self.generation, self.incarnation)

    @property
    def is_live(self) -> bool:
        """Whether it is ALIVE or SUSPECT."""
        return self.state <= Liveness.SUSPECT

    @property
    def order_key(self) -> tuple[int, int, int, str, int, str, int, int, int]:
        """The sort key. Of two records about one node, the larger is kept."""
        return (
            self.generation,
            self.incarnation,
            PRECEDENCE[self.state, self.stopped],
            self.host,
            self.port,
            self.zone,
            self.weight,
            self.protocol_minimum,
            self.protocol_maximum,
        )

    @property
    def without_incarnation(self) -> tuple[object, ...]:
        """`order_key` without the incarnation, which only matters for refuting."""
        generation, _, *others = self.order_key
        return (generation, *others)

    def in_state(self, state: Liveness, *, stopped: bool = False) -> Member:
        """Return the same incarnation in another state."""
        return attrs.evolve(self, state=state, stopped=stopped)


@attrs.frozen
class Claim:
    """A member record, and the id of the node that observed it."""

    member: Member
    source: str


def _check_text(name: str, value: str, minimum_bytes: int, maximum_bytes: int) -> None:
    if not isinstance(value, str):
        raise ValueError(f"{name} must be text, got {value!r}")
    try:
        size = len(value.encode())
    except UnicodeEncodeError:
        raise ValueError(f"{name} must be text without lone surrogates, got {value!r}") from None
    if not minimum_bytes <= size <= maximum_bytes:
        raise ValueError(f"{name} must have {minimum_bytes} to {maximum_bytes} bytes, got {size}")


def _check_number(name: str, value: int, minimum: int, limit: int) -> None:
    if type(value) is not int or not minimum <= value < limit:
        raise ValueError(f"{name} must be an integer from {minimum} to {limit - 1}, got {value!r}")

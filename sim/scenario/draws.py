"""Named random streams. A draw depends only on the seed, the stream's labels and its position in the stream.

With one shared generator, removing an operation while shrinking would change every later draw and lose the failure.
BLAKE2b gives the same result in every process, unlike ``hash``, and yields eight draws per call.
"""

import random
from collections.abc import Sequence
from hashlib import blake2b
from struct import Struct
from typing import Any, TypeVar

import attrs

_T = TypeVar("_T")
_unpack = Struct(">8Q").unpack
_SCALE = 1.0 / (1 << 53)


@attrs.define(eq=False, repr=False)
class Stream:
    """One named sequence of draws."""

    _hash: Any
    _block: int = 0
    _numbers: list[int] = attrs.field(factory=list)

    def bits(self) -> int:
        """Return 64 random bits."""
        numbers = self._numbers
        if not numbers:
            following = self._hash.copy()
            following.update(self._block.to_bytes(8, "big"))
            self._block += 1
            self._numbers = numbers = list(_unpack(following.digest()))
        return numbers.pop()

    def uniform(self, low: float = 0.0, high: float = 1.0) -> float:
        """Return a number in [low, high)."""
        return low + (high - low) * ((self.bits() >> 11) * _SCALE)

    def integer(self, low: int, high: int) -> int:
        """Return an integer in [low, high]."""
        return low + self.bits() % (high - low + 1)

    def chance(self, probability: float) -> bool:
        """Return True with this probability; a probability of 0 draws nothing."""
        return probability > 0 and self.uniform() < probability

    def choice(self, options: Sequence[_T]) -> _T:
        """Return one of the options."""
        return options[self.bits() % len(options)]

    def weighted(self, weights: Sequence[tuple[_T, float]]) -> _T:
        """Return a value from (value, weight) pairs."""
        left = self.uniform() * sum(weight for _, weight in weights)
        for option, weight in weights:
            left -= weight
            if left < 0:
                return option
        return weights[-1][0]

    def sample(self, options: Sequence[_T], count: int) -> list[_T]:
        """Return this many different members, in random order."""
        left = list(options)
        return [left.pop(self.bits() % len(left)) for _ in range(min(count, len(left)))]


@attrs.define(eq=False, repr=False)
class Draws:
    """All randomness of one run."""

    seed: int
    _root: Any = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Key the root by the seed."""
        self._root = blake2b(repr(self.seed).encode())

    def stream(self, *labels: str | int) -> Stream:
        """Return the stream of these labels, from its beginning."""
        hashed = self._root.copy()
        hashed.update(repr(labels).encode())
        return Stream(hashed)

    def random(self, *labels: str | int) -> random.Random:
        """Return a standard library generator seeded by these labels."""
        return random.Random(self.stream(*labels).bits())

"""The requests of a cache-aside application whose data is much larger than its cache."""

import enum
import random
from typing import Final

import attrs

from dynacache.cli.harness.zipf import KeySampler

_KEYS_PER_ENTRY: Final = 8
_ZIPF_EXPONENT: Final = 0.9
_NEW_KEY_SHARE: Final = 0.1
_SIZES: Final = 1021
_LARGEST_OVER_MEAN: Final = 16


class Kind(enum.Enum):
    """The kinds of request, with their shares. A get that misses is followed by a set."""

    GET = 0.95
    SET = 0.04
    DELETE = 0.01


@attrs.frozen
class Request:
    """One request, with what its set would store."""

    kind: Kind
    key: str
    value_bytes: int
    ttl_s: int


class Traffic:
    """A seeded stream of requests. Each key keeps its size and its TTL."""

    def __init__(self, entries: int, mean_bytes: int, seed: int) -> None:
        """`entries` is about how many values fit into the cache."""
        self._random = random.Random(seed)
        self._sampler = KeySampler(_KEYS_PER_ENTRY * entries, _ZIPF_EXPONENT)
        self._newest_key = self._sampler.count
        factors = (self._random.lognormvariate(-0.5, 1.0) for _ in range(_SIZES))  # Their mean is 1.
        self._sizes = [round(mean_bytes * min(factor, _LARGEST_OVER_MEAN)) for factor in factors]

    def draw(self, count: int) -> list[Request]:
        """Return the next requests."""
        kinds = self._random.choices(list(Kind), [kind.value for kind in Kind], k=count)
        return list(map(self._request, kinds, self._sampler.draw(self._random, count)))

    def _request(self, kind: Kind, number: int) -> Request:
        if kind is Kind.GET and self._random.random() < _NEW_KEY_SHARE:
            self._newest_key += 1
            number = self._newest_key
        ttl_s = 10 if number % 5 == 4 else 3600
        return Request(kind, f"item:{number}", self._sizes[number % _SIZES], ttl_s)

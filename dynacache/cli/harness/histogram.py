"""A fixed-size latency histogram, after HdrHistogram. Buckets grow by 2.2 %, from a microsecond to three minutes."""

import math

import attrs

_SMALLEST_S = 1e-6
_GROWTH = 1.022
_BUCKETS = 870
_PER_LOG = 1 / math.log(_GROWTH)


@attrs.define
class Histogram:
    """Counts of durations by bucket."""

    counts: list[int] = attrs.field(factory=lambda: [0] * _BUCKETS)

    def record(self, seconds: float) -> None:
        """Count one duration."""
        bucket = int(math.log(seconds / _SMALLEST_S) * _PER_LOG) + 1 if seconds > _SMALLEST_S else 0
        self.counts[bucket if bucket < _BUCKETS else _BUCKETS - 1] += 1

    @property
    def count(self) -> int:
        """The number of durations."""
        return sum(self.counts)

    def plus(self, other: "Histogram") -> "Histogram":
        """Return the sum of two histograms."""
        return Histogram([mine + theirs for mine, theirs in zip(self.counts, other.counts, strict=True)])

    def since(self, earlier: "Histogram") -> "Histogram":
        """Return what was recorded after an earlier snapshot."""
        return Histogram([now - then for now, then in zip(self.counts, earlier.counts, strict=True)])

    def percentile_ms(self, share: float) -> float:
        """Return a percentile, or 0 if the histogram is empty."""
        left = math.ceil(share * self.count)
        if left <= 0:
            return 0.0
        for bucket, count in enumerate(self.counts):
            left -= count
            if left <= 0:
                return _SMALLEST_S * _GROWTH**bucket * 1000
        raise AssertionError("percentile beyond the total")

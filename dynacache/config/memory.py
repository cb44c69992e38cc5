"""The ``memory`` section.

The limit is enforced by measuring resident memory, because the store's own accounting cannot see Python's heap.
"""

from typing import Any

import attrs

from dynacache.errors import InvalidOption

__all__ = ["MemoryConfig"]

_MOST_VALUE_LIMIT_BYTES = 16 * 1024 * 1024
"""What the wire protocol allows."""
_LEAST_VALUE_LIMIT_BYTES = 2 * 1024 * 1024
"""Enough for a batch of the most deletes with the longest keys."""


def _share(_: Any, attribute: "attrs.Attribute[float]", value: float) -> None:
    if not 0 < value <= 0.5:
        raise InvalidOption(f"memory.{attribute.name}: got {value}, expected a fraction above 0 and at most 0.5")


@attrs.frozen
class MemoryConfig:
    """The memory limit of the whole process."""

    limit_bytes: int = 0
    """Limit on resident memory, including the interpreter, hints and buffers. The node evicts to stay within 5 % of it.
    A percentage is of the cgroup's limit or the machine's memory. If 0, ``storage.limit_bytes`` applies instead, unless
    that could exceed the cgroup's limit.
    """

    hints_share: float = attrs.field(default=0.1, validator=_share)
    """Fraction of the limit that hints may use, up to ``hints.limit_bytes``. Entries are evicted to make room for them.
    """

    buffers_share: float = attrs.field(default=0.05, validator=_share)
    """Fraction of the limit for client requests and replies in flight, up to 32 MiB. Beyond it, large requests wait and
    stalled clients are disconnected.
    """

    strong_share: float = attrs.field(default=0.25, validator=_share)
    """Fraction of the limit that strong namespaces and locks may use. Other entries are evicted to make room for them.
    """

    floor_share: float = attrs.field(default=0.5, validator=_share)
    """The store never shrinks below this fraction of its initial size, even if resident memory stays too high. The node
    logs ``memory.floor`` instead.
    """

    aim_share: float = 0.98
    """Target for resident memory, as a fraction of the limit. The rest absorbs growth between measurements."""

    interval_s: float = 0.1
    """Interval between measurements of resident memory."""

    value_share: float = attrs.field(default=1 / 32, validator=_share)
    """Fraction of the limit that one value, collection or request may take, but at least 2 MiB and at most 16 MiB.
    Larger writes are refused. A node briefly needs up to four times a value's size to write or read it.
    """

    @property
    def value_limit_bytes(self) -> int:
        """The size of the largest value or collection that clients may write."""
        share_bytes = int(self.limit_bytes * self.value_share) if self.limit_bytes else _MOST_VALUE_LIMIT_BYTES
        return min(max(share_bytes, _LEAST_VALUE_LIMIT_BYTES), _MOST_VALUE_LIMIT_BYTES)

    @property
    def pressing_bytes(self) -> int:
        """Resident memory above which the node slows down to stay within the limit."""
        return self.limit_bytes + self.limit_bytes // 100

    def __attrs_post_init__(self) -> None:
        """Check ranges."""
        if self.limit_bytes < 0:
            raise InvalidOption(f"memory.limit_bytes: got {self.limit_bytes}, expected a number of bytes, or 0")
        if not 0.5 <= self.aim_share < 1:
            raise InvalidOption(f"memory.aim_share: got {self.aim_share}, expected at least 0.5 and less than 1")
        if not 0.01 <= self.interval_s <= 10:
            raise InvalidOption(f"memory.interval_s: got {self.interval_s}, expected 0.01 to 10 seconds")

"""A node's only source of time and randomness.

The cores take both as arguments, so everything that is not reproducible enters here.
"""

import os
import random
import time
from typing import Final

from dynacache.common.wire.handshake import NONCE_BYTES
from dynacache.types import Instant

_STALL_S: Final = 0.01

monotonic_now = time.monotonic
"""Monotonic time in seconds."""

wall_ns_now = time.time_ns
"""Unix time in nanoseconds."""

processor_now = time.thread_time
"""CPU time of this thread in seconds."""


def wall_ms_now() -> int:
    """Return Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def instant_now() -> Instant:
    """Read both clocks, and again if the process stalled in between. That would look like a jump of the wall clock."""
    while True:
        now_s = monotonic_now()
        wall_ns = wall_ns_now()
        if monotonic_now() - now_s < _STALL_S:
            return Instant(now_s, wall_ns // 1_000_000)


def draw_nonce() -> bytes:
    """Return unpredictable bytes for one handshake."""
    return os.urandom(NONCE_BYTES)


def draw_random() -> random.Random:
    """Return a random number generator seeded by the operating system."""
    return random.Random(os.urandom(32))


def draw_incarnation() -> int:
    """Return a 64-bit id for this start of the process: 48 bits of Unix milliseconds, then 16 random bits.

    It grows from one start to the next as long as the clock does.
    """
    return (wall_ms_now() & (1 << 48) - 1) << 16 | int.from_bytes(os.urandom(2), "big")

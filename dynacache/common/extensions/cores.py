"""How many C compilers a build may run at once."""

import math
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

COMPILER_LIMIT: Final = 4
"""Each one needs its own memory, and Cython supplies them from one thread."""
_CGROUP: Final = Path("/sys/fs/cgroup")
_QUOTA_FILES: Final = (("cpu.max",), ("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"))
"""Where versions 2 and 1 of cgroups show a container its quota and period."""


def compiler_count(cgroup: Path = _CGROUP) -> int:
    """Return the cores that this process may use, up to `COMPILER_LIMIT`."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    for names in _QUOTA_FILES:
        with suppress(OSError, ValueError):  # no such file, or "max"
            quota_us, period_us = (int(word) for name in names for word in (cgroup / name).read_text().split())
            if quota_us > 0:
                cores = min(cores, math.ceil(quota_us / period_us))
    return min(cores, COMPILER_LIMIT)

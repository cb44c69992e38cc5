"""CPU time and resident memory of other processes. Both are None if the process is gone or the system cannot report
them.

/proc counts in 10 ms ticks, too coarse for short rounds, so on Linux the process's CPU clock is used. Its id is derived
from the pid as in clock_getcpuclockid(3). For a running process it lags by up to `TICK_S`.
"""

import os
import sys
import time
from pathlib import Path

_PROCESS_CLOCK_KIND = 2
_COARSE_CLOCK = 6
"""``CLOCK_MONOTONIC_COARSE``, for which the module ``time`` has no name."""

TICK_S = time.clock_getres(_COARSE_CLOCK) if sys.platform == "linux" else 0.01
"""The scheduler's tick."""


def cpu_seconds(pid: int, root: Path = Path("/proc")) -> float | None:
    """Return the CPU seconds that a process has used."""
    if sys.platform == "linux" and root == Path("/proc"):
        try:
            return time.clock_gettime((~pid << 3) | _PROCESS_CLOCK_KIND)
        except (OSError, OverflowError, TypeError):  # since Python 3.13, an id out of range is a TypeError
            pass
    return cpu_seconds_from_ticks(pid, root)


def cpu_seconds_from_ticks(pid: int, root: Path = Path("/proc")) -> float | None:
    """Return the CPU seconds from /proc, in whole ticks."""
    try:
        fields = (root / str(pid) / "stat").read_text(encoding="ascii", errors="replace").rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    except (OSError, ValueError, IndexError):
        return None


def resident_bytes(pid: int | str = "self", root: Path = Path("/proc")) -> int | None:
    """Return the resident memory of a process."""
    try:
        pages = int((root / str(pid) / "statm").read_text(encoding="ascii").split()[1])
    except (OSError, ValueError, IndexError):
        return None
    return pages * os.sysconf("SC_PAGE_SIZE")

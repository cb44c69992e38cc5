"""How long this thread has been ready to run without getting a CPU, because of other processes or a quota."""

from contextlib import suppress
from pathlib import Path

import attrs

from dynacache.common.entropy import processor_now


@attrs.define(eq=False)
class CpuWait:
    """Reads the statistics of Linux's scheduler. On other systems the total stays at 0."""

    path: Path = Path("/proc/thread-self/schedstat")
    _total_s: float = attrs.field(default=0.0, init=False)

    def total_s(self) -> float:
        """Return the time waited so far, or the last known one if it cannot be read."""
        with suppress(OSError, ValueError):
            _ran_ns, waited_ns, *_ = self.path.read_bytes().split()
            self._total_s = int(waited_ns) / 1e9
        return self._total_s


def runnable_s() -> float:
    """Return how long this thread has run, or has been ready to."""
    return processor_now() + CpuWait().total_s()

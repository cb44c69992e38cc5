"""The limits of a script. The scripts of one ``MULTI`` share them."""

from collections.abc import Callable
from typing import Final

from dynacache.core.redis.replies import CommandError

INSTRUCTIONS_LIMIT: Final = 20_000_000
"""The limit on Lua instructions. The work of library functions and commands is counted in the same unit."""
MEMORY_LIMIT_BYTES: Final = 32 * 1024 * 1024
"""The limit on memory. On a small node, the memory reserved for buffers is a lower limit."""
CPU_LIMIT_S: Final = 1.0
"""One instruction can take long, such as a comparison of two large strings, so counting them is not enough."""
DEPTH_LIMIT: Final = 100
"""How deeply the tables that leave or enter Lua may nest."""
EXCEEDED: Final = "ERR the script exceeded its limit of"
"""How the error for each of these limits begins. A coordinator sends only the text, in every release."""

VALUE_INSTRUCTIONS: Final = 40
VALUE_BYTES: Final = 64
_BYTES_PER_INSTRUCTION: Final = 8


class LimitExceeded(CommandError):
    """Aborts a script. It cannot be caught in Lua, and the script's transaction must change nothing."""

    def __init__(self, limit: str) -> None:
        super().__init__(f"{EXCEEDED} {limit}, and changed nothing")


class MemoryExceeded(LimitExceeded):
    """A script has exceeded its memory limit."""


class Budget:
    """The instructions, CPU time and memory that a running script may still use. Its methods raise `LimitExceeded`."""

    def __init__(self, cpu_s: Callable[[], float], memory_bytes: int) -> None:
        """``cpu_s`` returns the CPU time used so far."""
        self._cpu_s = cpu_s
        self._deadline_s = cpu_s() + CPU_LIMIT_S
        self._instructions = 0.0
        self.memory_bytes = min(MEMORY_LIMIT_BYTES, memory_bytes)
        self.available_bytes = self.memory_bytes
        """The memory that the current library function may use."""

    def spend(self, instructions: float) -> None:
        """Charge work against the limit on instructions."""
        self._instructions += instructions
        if self._instructions > INSTRUCTIONS_LIMIT:
            raise LimitExceeded(f"{INSTRUCTIONS_LIMIT:,} instructions")

    def check_time(self) -> None:
        """Raise if the script has used up its CPU time."""
        if self._cpu_s() > self._deadline_s:
            raise LimitExceeded(f"{CPU_LIMIT_S:g} s of CPU time")

    def out_of_memory(self) -> LimitExceeded:
        """Return the error for the memory limit."""
        return MemoryExceeded(f"{self.memory_bytes >> 20} MiB of memory")

    def allocate(self, values: int = 0, size_bytes: int = 0) -> None:
        """Charge the work and memory for values that are built outside Lua."""
        self.available_bytes -= values * VALUE_BYTES + size_bytes
        if self.available_bytes < 0:
            raise self.out_of_memory()
        self.spend(values * VALUE_INSTRUCTIONS + size_bytes / _BYTES_PER_INSTRUCTION)

"""A node's script cache, and its interpreter, which is built when the first script arrives."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from dynacache.common.imports import IMPORTING
from dynacache.core.redis.lua.sources import Source
from dynacache.core.redis.replies import CommandError

if TYPE_CHECKING:
    from dynacache.core.redis.lua.interpreter import Interpreter

NEEDS_LUPA: Final = "Lua scripts need the package lupa on every node: pip install 'dynacache[lua]'"
KEPT_LIMIT_BYTES: Final = 4 * 1024 * 1024
_ENTRY_BYTES: Final = 256


def _no_clock() -> float:
    return 0.0


class Scripts:
    """An LRU cache of scripts by their SHA-1 digest."""

    def __init__(self, cpu_s: Callable[[], float] = _no_clock) -> None:
        self.cpu_s = cpu_s
        """Returns the CPU time used so far."""
        self.large_reply_ms = 0
        """The time of the last turn in which a script had a large reply."""
        self.kept_bytes = 0
        self._by_sha: dict[bytes, Source] = {}
        self._interpreter: Interpreter | None = None

    def interpreter(self) -> "Interpreter":
        """Return the node's interpreter. Raises CommandError if the Lua library is not installed."""
        if self._interpreter is None:
            try:
                with IMPORTING:  # loads the Lua library
                    from dynacache.core.redis.lua.interpreter import Interpreter
            except ImportError as error:
                raise CommandError(f"ERR {NEEDS_LUPA} ({error})") from None
            self._interpreter = Interpreter()
        return self._interpreter

    def find(self, sha: bytes) -> Source | None:
        """Return the script with this lower-case digest, and mark it as recently used."""
        script = self._by_sha.pop(sha, None)
        if script is not None:
            self._by_sha[sha] = script
        return script

    def keep(self, script: Source) -> None:
        """Add a script, and evict the least recently used ones if the cache is full."""
        if self.find(script.sha) is not None:
            return
        self._by_sha[script.sha] = script
        self.kept_bytes += len(script.text) + _ENTRY_BYTES
        while self.kept_bytes > KEPT_LIMIT_BYTES:
            oldest_sha = next(iter(self._by_sha))
            evicted = self._by_sha.pop(oldest_sha)
            self.kept_bytes -= len(evicted.text) + _ENTRY_BYTES

    def clear(self) -> None:
        """Remove every script."""
        self._by_sha = {}
        self.kept_bytes = 0

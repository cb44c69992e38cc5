"""The key prefixes that were invalidated in a near cache.

Finding the entries with a prefix would take a scan. Instead, invalidations are numbered, each entry remembers the last
number that it was checked against, and its next hit checks the newer ones.
"""

from typing import Final

import attrs

from dynacache.common.wire.change_codes import prefix_code, prefix_length

LIMIT_COUNT: Final = 10_000


@attrs.define(eq=False)
class InvalidatedPrefixes:
    """A bounded set of prefix codes, each with the number of its latest invalidation."""

    last: int = 0
    """The number of the latest invalidation."""
    _last_by_code: dict[int, int] = attrs.field(factory=dict)
    _last_by_length: dict[int, int] = attrs.field(factory=dict)

    @property
    def is_full(self) -> bool:
        """Whether it is time to check every entry, and then to `clear`."""
        return len(self._last_by_code) > LIMIT_COUNT

    def add(self, code: int) -> None:
        """Record the invalidation of a prefix."""
        self.last += 1
        self._last_by_code[code] = self.last
        self._last_by_length[prefix_length(code)] = self.last

    def cover(self, key: bytes, checked: int) -> bool:
        """Return whether a prefix of a key was invalidated after the number ``checked``."""
        for length, last in self._last_by_length.items():
            if last > checked and length <= len(key) and self._last_by_code.get(prefix_code(key[:length]), 0) > checked:
                return True
        return False

    def clear(self) -> None:
        """Forget the prefixes. The numbering goes on."""
        self._last_by_code.clear()
        self._last_by_length.clear()

"""What a Django backend remembers of the calls of ``add`` that have failed.

A node without a majority of a key's owners answers reads, but refuses ``add``. With ``IGNORE_EXCEPTIONS``, Django's
users expect both to work, or neither:

- They call ``incr`` after ``add``, and do not expect the ValueError of a missing key.
- A login tries 10,000 session keys, each with ``has_key`` and ``add``. So after many such refusals in a row, the
  backend stops asking for a moment.
"""

import math
from typing import Final

import attrs

from dynacache.errors import DynacacheError, NotEnoughReplicas

_REFUSALS_LIMIT: Final = 20
"""So many refusals in a row mean that no key can be added, even in a partition."""
_PAUSE_S: Final = 0.25


@attrs.define(eq=False)
class FailedAdds:
    """The failures of one thread or task since its last successful ``add``. Times are monotonic."""

    last_key: bytes = b""
    _looked_up: bytes = b""
    _refusals: int = 0
    _paused_until_s: float = -math.inf

    def note_lookup(self, key: bytes) -> None:
        """Note a call of ``has_key``. Only an ``add`` that follows one on its key counts as a login's attempt."""
        self._looked_up = key

    def note_failure(self, key: bytes, error: DynacacheError, now_s: float) -> None:
        """Note an ``add`` that has raised an error."""
        self.last_key = key
        is_refusal = isinstance(error, NotEnoughReplicas) and error.are_owners_lost
        self._refusals = self._refusals + 1 if is_refusal and key == self._looked_up else 0
        if self._refusals >= _REFUSALS_LIMIT:
            self._paused_until_s = now_s + _PAUSE_S

    def note_success(self) -> None:
        """Note an ``add`` that the cluster has decided."""
        self.last_key = b""
        self._refusals = 0

    def is_paused(self, now_s: float) -> bool:
        """Return whether ``has_key`` and ``add`` are to fail without a request."""
        return now_s < self._paused_until_s

"""The one fact about database transactions that every call checks. It loads none of their rules."""

import weakref
from typing import Any, Final

UNSETTLED: Final[set[weakref.ref[Any]]] = set()
"""The transactions of this process with invalidations or held results. Without any, hits and writes need no check."""

"""The open database transactions that have invalidated or held something. Their tracking keeps this set current."""

import weakref
from typing import Any, Final

UNSETTLED: Final[set[weakref.ref[Any]]] = set()
"""While it is empty, hits and writes need no check. Plain clients read it without importing the tracking."""

"""A shared empty queue for what connections rarely need, because even an empty deque takes 760 bytes."""

from collections import deque
from typing import Any, Final

NO_ITEMS: Final[deque[Any]] = deque(maxlen=0)
"""It keeps nothing, so replace it before adding an item: ``queue = queue or deque()``."""

"""How a handler waits in the data loop, without a task."""

from collections.abc import Callable, Generator
from typing import Any, TypeVar

import attrs

T = TypeVar("T")
Steps = Generator[Any, Any, T]
"""Work that runs in the data loop. It yields what it waits for:

- None: the next turn.
- A list of calls: the local node's reply to each.
- An integer: the request's body, which may have that many bytes.
- `Skim`: the end of a body that is too large to hold.
- `Room`: buffer memory, which the request holds until its response is sent.
- A coroutine: its result, from a task.
"""


@attrs.frozen
class Room:
    """Memory that a request needs in addition to its native replies."""

    size_bytes: int


@attrs.frozen
class Skim:
    """Passes the pieces of a body to a function. It ends early if the body is late or malformed."""

    take: Callable[[bytes], bool]
    """Returns whether it wants more."""

"""The iterator of the asynchronous client's ``scan``."""

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Self

import attrs


@attrs.define(eq=False, repr=False)
class AsyncScan:
    """Goes on after a cancelled step. An async generator would end there, as if there were no more keys."""

    _next_page: Callable[[], Awaitable[list[bytes] | None]] | None
    """Returns None after the last page."""
    _keys: deque[bytes] = attrs.field(factory=deque, init=False)
    _is_waiting: bool = attrs.field(default=False, init=False)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        if self._is_waiting:
            raise RuntimeError("another task is already waiting for this scan")
        while not self._keys:
            self._is_waiting = True
            try:
                page = None if self._next_page is None else await self._next_page()
            except Exception:
                self._next_page = None
                raise
            finally:
                self._is_waiting = False
            if page is None:
                raise StopAsyncIteration
            self._keys.extend(page)
        return self._keys.popleft()

    async def aclose(self) -> None:
        """End the iteration."""
        self._next_page = None
        self._keys.clear()

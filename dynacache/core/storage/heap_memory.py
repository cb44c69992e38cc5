"""A replacement on the heap for a mapping that the system has refused."""

from typing import Any


class HeapMemory(bytearray):
    """Zeroed bytes with as much of the interface of ``mmap`` as the store uses. Slices are ``bytes``."""

    __slots__ = ("_position",)

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self._position = 0

    def __getitem__(self, index: Any) -> Any:
        found = super().__getitem__(index)
        return bytes(found) if type(index) is slice else found

    def tell(self) -> int:
        """Return the position of the next write."""
        return self._position

    def seek(self, position: int) -> None:
        """Set the position of the next write."""
        self._position = position

    def write(self, content: bytes) -> None:
        """Write bytes, which must fit."""
        end = self._position + len(content)
        assert end <= len(self)
        self[self._position : end] = content
        self._position = end

    def close(self) -> None:
        """Free the memory."""
        self.clear()

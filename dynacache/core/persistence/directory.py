"""What persistence needs of a disk. The server supplies a real directory, and the simulator one in memory."""

from typing import Protocol


class Directory(Protocol):
    """A flat set of files. Every method may block, and may raise ``OSError``."""

    def sizes(self) -> dict[str, int]:
        """Return the size of every file by name."""
        ...

    def read(self, name: str, offset: int, count: int) -> bytes:
        """Return ``count`` bytes of a file, or fewer at its end."""
        ...

    def replace(self, name: str, content: bytes) -> None:
        """Create or replace a file, atomically and durably."""
        ...

    def append(self, name: str, *pieces: bytes | memoryview) -> None:
        """Add bytes to an existing file. A crash before ``sync`` may lose any of them."""
        ...

    def truncate(self, name: str, size: int) -> None:
        """Cut a file off. It is durable after ``sync``."""
        ...

    def sync(self, name: str) -> None:
        """Make a file's content durable."""
        ...

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file. A crash may undo it."""
        ...

    def remove(self, name: str) -> None:
        """Remove a file. A crash may undo it."""
        ...

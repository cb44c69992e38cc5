"""A data directory on a real file system, locked for one process."""

import errno
import fcntl
import os
from contextlib import suppress
from functools import partial
from pathlib import Path

from dynacache.errors import DataDirectoryRefused
from dynacache.server.syncing import sync

_IOV_MAX = 1024
_TEMPORARY = ".dynacache.tmp"


class DataDirectory:
    """Implements ``persistence.directory.Directory``. Raises ``DataDirectoryRefused`` if it is locked, or ``OSError``.

    The lock is on the directory itself, so taking it changes nothing, and the kernel releases it after a crash. Files
    are private to the user, because they hold the cached values.
    """

    def __init__(self, path: Path) -> None:
        missing = [each for each in (path, *path.parents) if not each.exists()]
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        for each in missing:
            parent = os.open(each.parent, os.O_RDONLY)
            try:
                sync(parent)
            finally:
                os.close(parent)
        self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        self._open = partial(os.open, mode=0o600, dir_fd=self._descriptor)
        self._appending: tuple[str, int] | None = None
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            self.close()
            if isinstance(error, BlockingIOError):
                raise DataDirectoryRefused("is in use by another process") from None
            raise
        if not os.access(path, os.W_OK | os.X_OK):
            self.close()
            if os.statvfs(path).f_flag & os.ST_RDONLY:
                raise OSError(errno.EROFS, os.strerror(errno.EROFS))
            raise DataDirectoryRefused("is not writable")

    def close(self) -> None:
        """Release the lock."""
        self._close_file()
        os.close(self._descriptor)

    def sizes(self) -> dict[str, int]:
        """Return the size of every file by name."""
        with os.scandir(self._descriptor) as entries:
            return {entry.name: entry.stat().st_size for entry in entries if entry.is_file()}

    def read(self, name: str, offset: int, count: int) -> bytes:
        """Return ``count`` bytes of a file, or fewer at its end."""
        descriptor = self._open(name, os.O_RDONLY)
        try:
            content = os.pread(descriptor, count, offset)
            while len(content) < count and (rest := os.pread(descriptor, count - len(content), offset + len(content))):
                content += rest
            return content
        finally:
            os.close(descriptor)

    def replace(self, name: str, content: bytes) -> None:
        """Create or replace a file, atomically and durably."""
        self._close_file()
        with open(_TEMPORARY, "wb", opener=self._open) as file:
            file.write(content)
            file.flush()
            sync(file.fileno())
        self.rename(_TEMPORARY, name)
        sync(self._descriptor)

    def append(self, name: str, *pieces: bytes | memoryview) -> None:
        """Add bytes to an existing file."""
        descriptor = self._file(name)
        if (count := os.writev(descriptor, pieces[:_IOV_MAX])) < sum(map(len, pieces)):
            self.append(name, b"".join(pieces)[count:])

    def truncate(self, name: str, size: int) -> None:
        """Truncate a file."""
        os.ftruncate(self._file(name), size)

    def sync(self, name: str) -> None:
        """Make a file's content durable. Raises if the file was removed, because nobody could read it again."""
        descriptor = self._file(name)
        sync(descriptor)
        if not os.fstat(descriptor).st_nlink:
            raise FileNotFoundError(f"{name} was removed")

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file."""
        os.replace(name, new_name, src_dir_fd=self._descriptor, dst_dir_fd=self._descriptor)

    def remove(self, name: str) -> None:
        """Remove a file."""
        if self._appending is not None and self._appending[0] == name:
            self._close_file()
        os.unlink(name, dir_fd=self._descriptor)

    def _file(self, name: str) -> int:
        if self._appending is None or self._appending[0] != name:
            self._close_file()
            self._appending = name, self._open(name, os.O_WRONLY | os.O_APPEND)
        return self._appending[1]

    def _close_file(self) -> None:
        appending = self._appending
        self._appending = None
        if appending is not None:
            with suppress(OSError):
                os.close(appending[1])

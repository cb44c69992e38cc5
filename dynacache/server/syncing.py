"""Makes a file or a directory durable."""

import errno
import fcntl
import os
from typing import Final

_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL)


def sync(descriptor: int) -> None:
    """Flush an open file or directory as far as its volume allows. Raises OSError."""
    if not _flush_drive(descriptor):
        os.fsync(descriptor)


def _flush_drive(descriptor: int) -> bool:
    """Return whether macOS has flushed the drive's cache, which its fsync does not. Network shares may refuse."""
    command = getattr(fcntl, "F_FULLFSYNC", None)
    if command is None:
        return False
    try:
        fcntl.fcntl(descriptor, command)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:  # After an I/O error, fsync could report success for lost data.
            raise
        return False
    return True

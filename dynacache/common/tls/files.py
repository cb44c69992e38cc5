"""Writes credential files, which running nodes may read at any moment and as another user."""

import contextlib
import errno
import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from dynacache.errors import InvalidOption


def replace_file(path: Path, content: bytes, mode: int) -> None:
    """Write a file durably. A new one gets ``mode``; an existing one keeps its owner, group, mode and ACL.

    It is replaced in one step, unless only writing into it can keep those, its hard links or its mount.
    Raises InvalidOption.
    """
    target = path.resolve()
    try:
        if target.exists() and target.stat().st_nlink > 1:
            _write(target, content, "r+b")
            return
        try:
            _swap(target, content, mode)
        except OSError as error:
            refusals = (errno.EACCES, errno.EBUSY, errno.EPERM, errno.EROFS, errno.ENOTSUP, errno.EOPNOTSUPP)
            if error.errno not in refusals or not target.exists():
                raise
            _write(target, content, "r+b")
    except OSError as error:
        raise InvalidOption(f"cannot write {path}: {error.strerror}") from None


@contextlib.contextmanager
def editing(path: Path) -> Iterator[None]:
    """Keep other commands from editing a file meanwhile, so that none writes back a token that another has revoked."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # some file systems cannot lock a directory
            fcntl.flock(stack.enter_context(_directory_of(path.resolve())), fcntl.LOCK_EX)
        yield


def _swap(target: Path, content: bytes, mode: int) -> None:
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".new-") as private:
        temporary = Path(private, "content")
        _write(temporary, content, "wb")
        if target.exists():
            status = target.stat()
            os.chown(temporary, status.st_uid, status.st_gid)
            shutil.copystat(target, temporary)
            os.utime(temporary)
        else:
            temporary.chmod(mode)
        os.replace(temporary, target)
    with contextlib.suppress(OSError), _directory_of(target) as directory:
        os.fsync(directory)


def _write(path: Path, content: bytes, how: str) -> None:
    with path.open(how) as file:
        file.write(content)
        file.truncate()
        os.fsync(file)


@contextlib.contextmanager
def _directory_of(path: Path) -> Iterator[int]:
    descriptor = os.open(path.parent, os.O_RDONLY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)

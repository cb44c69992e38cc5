"""Writes credential files, which running nodes may read at any moment."""

import os
import tempfile
from pathlib import Path

from dynacache.errors import InvalidOption

__all__ = ["replace_file"]


def replace_file(path: Path, content: bytes, mode: int) -> None:
    """Replace a file in one step. It is never more readable than ``mode`` allows. Raises InvalidOption."""
    target = path.resolve()
    try:
        with tempfile.TemporaryDirectory(dir=target.parent, prefix=".new-") as private:
            temporary = Path(private, "content")
            temporary.write_bytes(content)
            temporary.chmod(mode)
            os.replace(temporary, target)
    except OSError as error:
        raise InvalidOption(f"cannot write {path}: {error.strerror}") from None

"""Read request traces: one key per line, optionally followed by a size. Files may be plain, gzip or xz."""

import gzip
import itertools
import lzma
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from dynacache.server.text_files import as_text
from dynacache.wire.messages import USER_KEY_LIMIT_BYTES

_OPENERS: dict[str, Callable[[Path, str], Any]] = {".xz": lzma.open, ".gz": gzip.open}


def read_trace(path: Path, limit: int | None = None) -> Iterator[bytes]:
    """Yield the key of each request, at most `limit` of them.

    Raises ValueError for a file that cannot be read or a line without a usable key.
    """
    return (key for key, _ in read_sized_trace(path, limit))


def read_sized_trace(path: Path, limit: int | None = None) -> Iterator[tuple[bytes, int | None]]:
    """Yield key and size of each request; None where the line has no number after the key. Raises as ``read_trace``."""
    try:
        with _OPENERS.get(path.suffix.lower(), open)(path, "rb") as stream, as_text(stream, "surrogateescape") as text:
            lines = (line.encode("utf-8", "surrogateescape") for line in text)
            requests = (_request_of(line, path, number) for number, line in enumerate(lines, 1) if line.strip())
            if (first := next(requests, None)) is None:
                raise ValueError(f"{path} has no requests")
            yield from itertools.islice(itertools.chain([first], requests), limit)
    except (OSError, EOFError, UnicodeError, lzma.LZMAError, zlib.error) as error:
        raise ValueError(f"cannot read the trace {path}: {error}") from error


def _request_of(line: bytes, path: Path, number: int) -> tuple[bytes, int | None]:
    fields = line.split(None, 2)
    if len(fields[0]) > USER_KEY_LIMIT_BYTES:
        raise ValueError(f"{path}, line {number}: expected a key of 1 to {USER_KEY_LIMIT_BYTES} bytes")
    return fields[0], int(fields[1]) if len(fields) > 1 and fields[1].isdigit() else None

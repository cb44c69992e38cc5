"""Read request traces: one key per line, optionally followed by a size. Files may be plain, gzip or xz."""

import gzip
import itertools
import lzma
import re
import zlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from dynacache.common.text_files import as_text
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES

_OPENERS: dict[str, Callable[[Path, str], Any]] = {".xz": lzma.open, ".gz": gzip.open}
_FORMAT: Final = "one key per line, optionally followed by a space and its size in bytes, such as `user:7 512`"
_SIZE: Final = re.compile(rb"(\d{1,18})(?:\.0)?")
"""Spreadsheets and data frames write 512.0."""
_COMMENT: Final = b"# "
_SEPARATORS: Final = {b",": "comma", b";": "semicolon"}
_SAMPLE_COUNT: Final = 100
"""This many requests show whether a file is CSV."""
_CSV_SHARE: Final = 0.9
"""Less than all, because a title has no separator."""


class MalformedTrace(ValueError):
    """A file has another format."""


def read_trace(path: Path, limit: int | None = None) -> Iterator[bytes]:
    """Yield the key of each request, at most `limit` of them.

    Raises ValueError for a file that cannot be read, and MalformedTrace for one in another format.
    """
    return (key for key, _ in read_sized_trace(path, limit))


def read_sized_trace(path: Path, limit: int | None = None) -> Iterator[tuple[bytes, int | None]]:
    """Yield key and size of each request; None where the line has no number after the key. Raises as ``read_trace``."""
    try:
        with _OPENERS.get(path.suffix.lower(), open)(path, "rb") as stream, as_text(stream, "surrogateescape") as text:
            lines = (line.encode("utf-8", "surrogateescape") for line in text)
            requests = (
                _request_of(line, path, number)
                for number, line in enumerate(lines, 1)
                if line.strip() and not line.startswith(_COMMENT)
            )
            first = list(itertools.islice(requests, _SAMPLE_COUNT))
            if not first:
                raise ValueError(f"{path} has no requests")
            _refuse_csv(first, path)
            yield from itertools.islice(itertools.chain(first, requests), limit)
    except (OSError, EOFError, UnicodeError, lzma.LZMAError, zlib.error) as error:
        raise ValueError(f"cannot read the trace {path}: {error}") from error


def _request_of(line: bytes, path: Path, number: int) -> tuple[bytes, int | None]:
    key, *rest = line.strip().split(None, 1)
    if len(key) > USER_KEY_LIMIT_BYTES:
        raise MalformedTrace(f"{path}, line {number}: expected a key of 1 to {USER_KEY_LIMIT_BYTES} bytes")
    if not rest:
        return key, None
    if (size := _SIZE.fullmatch(rest[0])) is None:
        raise MalformedTrace(f"{path}, line {number}: got {_quoted(line)}, expected {_FORMAT}")
    return key, int(size[1])


def _refuse_csv(requests: Sequence[tuple[bytes, int | None]], path: Path) -> None:
    """A row of CSV has no space, so each would pass for a key."""
    for separator, name in _SEPARATORS.items():
        rows = [key for key, size in requests if separator in key and size is None]
        if len(rows) > _CSV_SHARE * len(requests):
            raise MalformedTrace(
                f"{path}: got CSV such as {_quoted(rows[-1])}, expected {_FORMAT}; keep only the column of keys,"
                f" or add sizes if every key has a {name}"
            )


def _quoted(line: bytes) -> str:
    return f"{line.strip().decode(errors='replace')!r:.80}"

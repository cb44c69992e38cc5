"""Read text files as editors and shells save them.

Files are UTF-8, or UTF-16 with a byte-order mark (the default of Windows PowerShell). The mark is dropped, and CRLF
and CR line endings become LF.
"""

import io
import json
import tomllib
from pathlib import Path
from typing import Any, TextIO

from dynacache.errors import DynacacheError, InvalidOption

_LIMIT_CHARACTERS = 64 * 1024 * 1024


def as_text(stream: Any, errors: str = "strict") -> TextIO:
    """Decode a buffered binary stream. Closing the result closes the stream."""
    return io.TextIOWrapper(stream, json.detect_encoding(stream.peek(4)), errors)


def read_text(path: Path, context: str, error: type[DynacacheError] = InvalidOption) -> str:
    """Return a whole file. Errors begin with `context` and never quote the content, which may be a secret."""
    try:
        with path.open("rb") as stream, as_text(stream) as file:
            text = file.read(_LIMIT_CHARACTERS + 1)
    except OSError as cause:
        raise error(f"{context}: {cause.strerror}") from cause
    except UnicodeError:
        raise error(f"{context}: the file is not UTF-8 text") from None
    if len(text) > _LIMIT_CHARACTERS:
        raise error(f"{context}: the file is larger than {_LIMIT_CHARACTERS >> 20} MiB")
    return text


def read_toml(path: Path, context: str) -> dict[str, Any]:
    """Return a TOML file's document. Raises InvalidOption, whose text begins with `context`."""
    return parse_toml(read_text(path, context), context)


def parse_toml(text: str, context: str) -> dict[str, Any]:
    """Return the document of a TOML file's text. Raises InvalidOption, whose text begins with `context`."""
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise InvalidOption(f"{context}: its lists or tables are nested too deeply") from None
    except tomllib.TOMLDecodeError as error:
        raise InvalidOption(f"{context}: {error}") from None

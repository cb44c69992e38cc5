"""Read text files as editors and shells save them.

Files are UTF-8, or UTF-16 with a byte-order mark (the default of Windows PowerShell). The mark is dropped, and CRLF
and CR line endings become LF.
"""

import codecs
import io
import tomllib
from pathlib import Path
from typing import Any, TextIO

from dynacache.errors import DynacacheError, InvalidOption

_LIMIT_CHARACTERS = 64 * 1024 * 1024
_PASTED = {"\u00a0": "a no-break space", "\u201c": "curly quotes", "```": "a Markdown code fence"}
"""What copying from a web page leaves behind. The TOML parser's own message does not name these."""


def as_text(stream: Any, errors: str = "strict") -> TextIO:
    """Decode a buffered binary stream. Closing the result closes the stream."""
    is_utf16 = stream.peek(2).startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return io.TextIOWrapper(stream, "utf-16" if is_utf16 else "utf-8-sig", errors)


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
        hints = "".join(f"; the file contains {name}" for mark, name in _PASTED.items() if mark in text)
        raise InvalidOption(f"{context}: {error}{hints}") from None

"""Print the result of a command as text and tables, or as one JSON document.

Standard output holds only the result. In JSON, bytes that are not UTF-8 appear as ``{"base64": ...}``; a real map with
that single key is wrapped in ``{"map": ...}`` so that the two cannot be confused.

Stored text must not control the terminal, so control characters are printed as escapes. Only the text of a result that
goes to a pipe or file is left as it is, because scripts read values from there.
"""

import base64
import json
import math
import os
import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import date, time
from typing import Any, Literal, TextIO

import attrs

from dynacache.cli.terminal.tables import Table as Table
from dynacache.errors import DynacacheError

Output = Literal["table", "json"]

EXIT_NOT_FOUND = 3
_DEFAULT_WIDTH = 80
_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Control characters other than tab and newline, those that reorder text, and bytes that were not UTF-8."""


@attrs.frozen
class Result:
    """The outcome of a command."""

    record: Mapping[str, Any]
    """Printed with ``--output json``."""
    text: str = ""
    """Printed otherwise, followed by the tables and the notes."""
    tables: tuple[Table, ...] = ()
    notes: tuple[str, ...] = ()
    error: str = ""
    """Printed to standard error in both formats."""
    exit_code: int = 0
    content: bytes | None = None
    """What a pipe or file gets in place of the text."""


def value_result(record: Mapping[str, Any], value: Any) -> Result:
    """Return the result that prints one value. A final newline would damage binary data, so only text gets one."""
    if isinstance(value, bytes) and _is_binary(value):
        return Result(record, text=format_value(value), content=value)
    return lines_result(record, [value])


def lines_result(record: Mapping[str, Any], values: Sequence[Any]) -> Result:
    """Return the result that prints each value on a line."""
    text = "\n".join(map(format_value, values))
    if text and any(isinstance(each, bytes) for each in values):
        return Result(record, text=text, content=b"".join(value_bytes(each) + b"\n" for each in values))
    return Result(record, text=text)


def value_bytes(value: Any) -> bytes:
    """Return bytes as they are, and any other value as its text in UTF-8."""
    return value if isinstance(value, bytes) else format_value(value).encode("utf-8")


def _is_binary(value: bytes) -> bool:
    try:
        return "\0" in value.decode("utf-8")
    except UnicodeDecodeError:
        return True


def jsonable(value: Any) -> Any:
    """Convert a value to JSON types.

    Dates become ISO 8601 strings, sets sorted arrays, and other objects such as Decimal and UUID their strings.
    JSON has no numbers for "NaN", "Infinity" and "-Infinity", so they become those strings.
    """
    if isinstance(value, bytes):
        try:
            return value.decode("utf-8")
        except UnicodeDecodeError:
            return {"base64": base64.b64encode(value).decode("ascii")}
    if isinstance(value, Mapping):
        plain = {_json_key(key): jsonable(each) for key, each in value.items()}
        return {"map": plain} if set(plain) in ({"base64"}, {"map"}) else plain
    if isinstance(value, Sequence) and not isinstance(value, str):
        return [jsonable(each) for each in value]
    if isinstance(value, set | frozenset):
        try:
            return jsonable(sorted(value))
        except TypeError:
            return sorted(map(jsonable, value), key=json.dumps)
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    if isinstance(value, date | time):
        return value.isoformat()
    return value if isinstance(value, str | int | float | None) else str(value)


def _json_key(key: Any) -> str:
    if isinstance(key, str):
        return key
    plain = jsonable(key)
    return plain if isinstance(plain, str) else json.dumps(plain)


def show(result: Result, output: Output, stream: TextIO | None = None, errors: TextIO | None = None) -> int:
    """Print a result and return its exit code."""
    stream = stream or sys.stdout
    if output == "json":
        print(json.dumps({name: jsonable(each) for name, each in result.record.items()}), file=stream)
    else:
        if result.content is not None and not stream.isatty() and hasattr(stream, "buffer"):
            stream.flush()
            stream.buffer.write(result.content)
        elif result.text:
            print(escape_controls(result.text) if stream.isatty() else result.text, file=stream)
        if stream.isatty():
            _print_fitted(result, stream)
        else:
            _print_unwrapped(result, stream)
    if result.error:
        print_message(result.error, errors)
    return result.exit_code


def _print_fitted(result: Result, terminal: TextIO) -> None:
    """Print the tables and the notes so that they fit the terminal."""
    if not (result.tables or result.notes):
        return
    from dynacache.cli.terminal.layout import fits, lay_out, wrap_prose

    width = _width_of(terminal)

    def prose(*texts: str) -> list[str]:
        return [line for text in texts if text for line in wrap_prose(escape_controls(text), width)]

    blocks = []
    for full in result.tables:
        for table in full.narrow if full.narrow and not fits(_printable(full), width) else (full,):
            blocks += [prose(table.title), lay_out(_printable(table), width), prose(*table.notes)]
    blocks.append(prose(*result.notes))
    print(_join_blocks(blocks), file=terminal)


def _print_unwrapped(result: Result, stream: TextIO) -> None:
    """Print the tables and the notes for a pipe or file, where a line may have any length."""
    if not (result.tables or result.notes):
        return
    from dynacache.cli.terminal.layout import lay_out_unwrapped

    blocks = []
    for table in result.tables:
        title = [escape_controls(table.title)] if table.title else []
        blocks.append([*title, *lay_out_unwrapped(_printable(table))])
    blocks.append([escape_controls(note) for note in result.notes])
    print(_join_blocks(blocks), file=stream)


def _join_blocks(blocks: Sequence[Sequence[str]]) -> str:
    """Join blocks of lines, with a blank line between them."""
    return "\n\n".join("\n".join(lines) for lines in blocks if lines)


def _width_of(terminal: TextIO) -> int:
    try:
        return os.get_terminal_size(terminal.fileno()).columns or _DEFAULT_WIDTH
    except OSError:
        return _DEFAULT_WIDTH


def _printable(table: Table) -> Table:
    def text(cell: object) -> str:
        return escape_controls(str(cell)).expandtabs()

    rows = tuple(tuple(map(text, row)) for row in table.rows)
    return attrs.evolve(table, columns=tuple(map(text, table.columns)), rows=rows)


def print_error(error: DynacacheError | OSError | ValueError, errors: TextIO | None = None) -> int:
    """Print an error on one line and return its exit code."""
    sentence = " ".join(str(error).split()) or type(error).__name__
    print_message(f"dynacache: {sentence}", errors)
    return error.exit_code if isinstance(error, DynacacheError) else 1


def print_message(text: str, errors: TextIO | None = None) -> None:
    """Print to standard error. In a terminal, wrap at spaces."""
    errors = errors or sys.stderr
    text = escape_controls(text)
    if errors.isatty():
        from dynacache.cli.terminal.layout import wrap_prose

        text = "\n".join(wrap_prose(text, _width_of(errors)))
    with suppress(OSError):  # the exit code must still report the outcome
        print(text, file=errors)


def escape_controls(text: str) -> str:
    """Replace the characters that a terminal would act on by backslash escapes."""
    return _CONTROLS.sub(lambda found: ascii(found[0])[1:-1], text)


def format_cell(value: object) -> object:
    """Show booleans as yes or no, and missing values as a dash."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "-" if value in (None, "") else value


def plural(count: int, noun: str) -> str:
    """Format a count: ``1 partition``, ``2 partitions``."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def format_value(value: Any) -> str:
    """Format a cached value: strings as they are, everything else as JSON."""
    if isinstance(value, str):
        return value
    if isinstance(value, bytes):
        return value.decode("utf-8", "backslashreplace")
    plain = jsonable(value)
    return plain if isinstance(plain, str) else json.dumps(plain)


def format_key(key: bytes) -> str:
    """Format a key on one line, with backslash escapes for control characters and invalid UTF-8."""
    text = key.decode("utf-8", "backslashreplace")
    return text if text.isprintable() else "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)

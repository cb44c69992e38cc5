"""`dynacache atomic`: apply a batch of writes from a file. Every line is checked before anything is sent."""

import re
import shlex
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Annotated, Any

from dynacache.cli.command import Context, key_command
from dynacache.cli.options import (
    FILE_OR_STREAM,
    LevelOption,
)
from dynacache.cli.output import EXIT_NOT_FOUND, Result, Table, format_cell
from dynacache.common.parsing import parse_duration
from dynacache.common.text_files import read_text
from dynacache.errors import (
    ConditionFailed,
    InvalidRequest,
)


def _seconds(word: str) -> float:
    try:
        return parse_duration(word, "TTL", InvalidRequest)
    except InvalidRequest:
        raise ValueError(
            f"got {word!r}, expected a TTL such as 90 or 10m (quote a value that contains spaces)"
        ) from None


def _whole(word: str) -> int:
    try:
        return int(word)
    except ValueError:
        raise ValueError(f"got {word!r}, expected a whole number") from None


_OPERATIONS: Mapping[str, tuple[int, tuple[Callable[[str], Any], ...]]] = {
    "set": (2, (str, str, _seconds)),
    "add": (2, (str, str, _seconds)),
    "replace": (2, (str, str, _seconds)),
    "delete": (1, (str,)),
    "persist": (1, (str,)),
    "touch": (2, (str, _seconds)),
    "increment": (1, (str, _whole)),
    "append": (2, (str, str)),
}
"""The number of required arguments and the parser of each argument. A third argument is always a TTL."""
# As in a shell, and unlike in shlex, only an unquoted # at the start of a word begins a comment.
_COMMENT = re.compile(r"""('[^']*'|"(?:\\.|[^"\\])*+"|\\.#?)|(?<!\S)#.*""")


@key_command
def atomic(context: Context, file: Annotated[str, FILE_OR_STREAM] = "-", *, level: LevelOption = None) -> Result:
    """Apply several writes atomically.

    Reads one operation per line, with shell quoting: `set KEY VALUE [TTL]`, `add KEY VALUE [TTL]`,
    `replace KEY VALUE [TTL]`, `delete KEY`, `touch KEY TTL`, `persist KEY`, `increment KEY [BY]` or `append KEY TEXT`.
    All keys must start with the same hash tag, as in `{user:7}:name`.

    If a condition is not met, nothing is applied and the exit code is 3.

    Parameters
    ----------
    file
        File of operations; - for standard input.
    """
    operations = [
        (number, *operation) for number, line in enumerate(_read_lines(file), 1) if (operation := _parse(number, line))
    ]
    if not operations:
        raise InvalidRequest("expected at least one operation, such as: set {user:7}:name Ada")
    batch = context.client.atomic(level=level)
    for _, name, arguments in operations:
        getattr(batch, name)(*arguments[:2], **({"ttl": arguments[2]} if len(arguments) > 2 else {}))
    try:
        outcomes = batch.run()
    except ConditionFailed as error:
        failed = [operations[position][0] for position in error.positions]
        message = f"nothing was changed: the condition on line {', '.join(map(str, failed))} is not met"
        return Result({"applied": False, "lines": failed}, error=message, exit_code=EXIT_NOT_FOUND)
    results = [each if isinstance(each, int | float) else bool(each) for each in outcomes]
    rows = tuple(
        (number, name, arguments[0], format_cell(result))
        for (number, name, arguments), result in zip(operations, results, strict=True)
    )
    return Result(
        {"applied": True, "results": results}, tables=(Table("", ("line", "operation", "key", "result"), rows),)
    )


def _read_lines(name: str) -> list[str]:
    text = sys.stdin.read() if name == "-" else read_text(Path(name), f"cannot read {name}", InvalidRequest)
    # str.splitlines would also split at separators such as U+2028 inside a value.
    return re.split(r"\r\n?|\n", text.removeprefix("\ufeff"))


def _parse(number: int, line: str) -> tuple[str, list[Any]] | None:
    """Return the operation and its arguments, or None for a blank line or a comment."""
    try:
        words = shlex.split(_COMMENT.sub(r"\1", line))
        if not words:
            return None
        name, given = words[0].lower(), words[1:]
        required, parsers = _OPERATIONS.get(name, (1, ()))
        if required <= len(given) <= len(parsers):
            return name, [parse(word) for parse, word in zip(parsers, given, strict=False)]
    except ValueError as error:
        raise InvalidRequest(f"line {number}: {error}") from error
    raise InvalidRequest(
        f"line {number}: got {line!r:.80}, expected one of {', '.join(_OPERATIONS)} with its arguments"
    )

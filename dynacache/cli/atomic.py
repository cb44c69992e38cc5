"""The commands on texts and on several keys as one: append, length, range, atomic.

What: one function each, from a client and plain arguments to an `Answer`. ``atomic`` reads operations, one a line, and
does all of them or none.

Invariant: a line that cannot be understood is named, before anything is sent. A batch whose conditions do not hold ends
with exit code 3, as a single write does.

Lines are words as a shell has them: ``set KEY VALUE``, ``increment KEY 5``, ... ``#`` begins a comment.
"""

import re
import shlex
import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from dynacache.cli.output import EXIT_NOT_FOUND, Answer, Rows
from dynacache.cli.session import CacheClient
from dynacache.cli.shown import cell
from dynacache.client.results import Written
from dynacache.errors import ConditionFailed, InvalidRequest
from dynacache.parsing import parse_duration
from dynacache.server.text_files import read_text

__all__ = ["OPERATIONS", "append", "atomic", "length", "lines_of", "part"]


def _seconds(word: str) -> float:
    try:
        return parse_duration(word, "TTL", InvalidRequest)
    except InvalidRequest:
        raise ValueError(f"got {word!r}, expected a TTL such as 90 or 10m (quote a value of several words)") from None


def _whole(word: str) -> int:
    try:
        return int(word)
    except ValueError:
        raise ValueError(f"got {word!r}, expected a whole number") from None


OPERATIONS: Mapping[str, tuple[int, int, tuple[Callable[[str], Any], ...]]] = {
    "set": (2, 3, (str, str, _seconds)),
    "add": (2, 3, (str, str, _seconds)),
    "replace": (2, 3, (str, str, _seconds)),
    "delete": (1, 1, (str,)),
    "persist": (1, 1, (str,)),
    "touch": (2, 2, (str, _seconds)),
    "increment": (1, 2, (str, _whole)),
    "append": (2, 2, (str, str)),
}
"""Name of an operation: how many words at least and at most follow it, and what they are. A third word of a write is
its time to live."""
_STANDARD_STREAM = "-"
_WITH_TTL = 3
# As in a shell, and unlike in shlex, only an unquoted # at the start of a word begins a comment.
_COMMENT = re.compile(r"""('[^']*'|"(?:\\.|[^"\\])*+"|\\.#?)|(?<!\S)#.*""")


def append(client: CacheClient, key: str, text: str, level: str | None) -> Answer:
    """Put text behind the value and print how long it is now."""
    length = client.append(key, text, level=level)
    return Answer({"key": key, "length": length}, text=str(length))


def length(client: CacheClient, key: str, level: str | None) -> Answer:
    """Print how long a text is."""
    found = client.length(key, level=level)
    return Answer({"key": key, "length": found}, text=str(found))


def part(client: CacheClient, key: str, start: int | None, stop: int | None, level: str | None) -> Answer:
    """Print a part of a text, or of bytes."""
    found = client.range(key, start, stop, level=level)
    if found is None:
        return Answer({"key": key, "found": False}, complaint=f"key {key!r} not found", exit_code=EXIT_NOT_FOUND)
    text = found if isinstance(found, str) else found.decode("utf-8", "backslashreplace")
    return Answer({"key": key, "found": True, "value": found}, text=text)


def lines_of(name: str) -> list[str]:
    """The lines of a file, or of standard input; raises InvalidRequest."""
    text = (
        sys.stdin.read() if name == _STANDARD_STREAM else read_text(Path(name), f"cannot read {name}", InvalidRequest)
    )
    # str.splitlines would also split at separators such as U+2028 inside a value.
    return re.split(r"\r\n?|\n", text.removeprefix("\ufeff").rstrip("\r\n"))


def atomic(client: CacheClient, lines: Iterable[str], level: str | None) -> Answer:
    """Do what the lines say, all of it or nothing."""
    wanted = [(number, _parsed(number, line)) for number, line in enumerate(lines, 1)]
    operations = [(number, *operation) for number, operation in wanted if operation is not None]
    if not operations:
        raise InvalidRequest(f"expected at least one line, such as: set {{user:7}}:name Ada. One of {_names()}")
    batch = client.atomic(level=level)
    for _, name, arguments in operations:
        options = {"ttl": arguments.pop()} if name in ("set", "add", "replace") and len(arguments) == _WITH_TTL else {}
        getattr(batch, name)(*arguments, **options)
    try:
        results = batch.run()
    except ConditionFailed as error:
        failed = [operations[place][0] for place in error.positions]
        told = f"nothing was changed: the condition of line {', '.join(map(str, failed))} does not hold"
        return Answer({"applied": False, "lines": failed}, complaint=told, exit_code=EXIT_NOT_FOUND)
    shown = [bool(result) if isinstance(result, Written) else result for result in results]
    rows = tuple(
        (number, name, arguments[0], cell(result))
        for (number, name, arguments), result in zip(operations, shown, strict=True)
    )
    record = {"applied": True, "results": shown}
    return Answer(record, tables=(Rows("", ("line", "operation", "key", "result"), rows),))


def _parsed(number: int, line: str) -> tuple[str, list[Any]] | None:
    """The operation of a line and its arguments, None for an empty one."""
    try:
        words = shlex.split(_COMMENT.sub(r"\1", line))
        if not words:
            return None
        name, given = words[0].lower(), words[1:]
        least, most, kinds = OPERATIONS.get(name, (1, 0, ()))
        if least <= len(given) <= most:
            return name, [kind(word) for kind, word in zip(kinds, given, strict=False)]
    except ValueError as error:
        raise InvalidRequest(f"line {number}: {error}") from error
    raise InvalidRequest(f"line {number}: got {line!r:.80}, expected one of {_names()} with its arguments")


def _names() -> str:
    return ", ".join(OPERATIONS)

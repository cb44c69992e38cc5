"""The commands of `dynacache.cli.atomic`, as the command line declares them.

What: one function for each command; its parameters become options and its docstring help.

Invariant: nothing is imported here that costs time before a command runs.

Why apart from `commands`: that module has the commands on plain values of one key.
"""

from typing import Annotated

from cyclopts import Parameter

from dynacache.cli.commands import DEFAULT_KEYS, LevelOption, OutputOption, with_client
from dynacache.cli.session import KeyConnection

__all__ = ["append", "atomic", "length", "range_command"]


def append(
    key: str,
    text: str,
    *,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Put text behind the text of a key, and print how long it is then."""
    from dynacache.cli import atomic as doing

    return with_client(connection, output, lambda client: doing.append(client, key, text, level))


def length(
    key: str, *, level: LevelOption = None, connection: KeyConnection = DEFAULT_KEYS, output: OutputOption = "table"
) -> int:
    """Print how many characters a text has, or how many bytes; 0 when there is none."""
    from dynacache.cli import atomic as doing

    return with_client(connection, output, lambda client: doing.length(client, key, level))


def range_command(
    key: str,
    start: Annotated[int, Parameter(allow_leading_hyphen=True)] = 0,
    stop: Annotated[int | None, Parameter(allow_leading_hyphen=True)] = None,
    *,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Print a part of a text; exit code 3 when there is no value.

    Parameters
    ----------
    start
        Where it begins, from 0; below 0 counted from the end.
    stop
        The first place that is left out; without it, all to the end.
    """
    from dynacache.cli import atomic as doing

    return with_client(connection, output, lambda client: doing.part(client, key, start, stop, level))


def atomic(
    file: str = "-",
    *,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Do several writes as one: all of them, or none (exit code 3) when a condition does not hold.

    Reads a line for each, such as `set {user:7}:name Ada`, `add KEY VALUE [TTL]`, `replace KEY VALUE [TTL]`,
    `delete KEY`, `touch KEY TTL`, `persist KEY`, `increment KEY [BY]`, `append KEY TEXT`.
    All keys begin with the same hash tag.

    Parameters
    ----------
    file
        Where the lines are; - is standard input.
    """
    from dynacache.cli import atomic as doing

    lines = doing.lines_of(file)
    return with_client(connection, output, lambda client: doing.atomic(client, lines, level))

"""The commands on keys, as the command line declares them: options in, a call of `dynacache.cli.data`, an exit code.

What: one function for each command; cyclopts turns its parameters into options and its docstring into help.

Invariant: nothing is imported here that costs time before a command runs.

Why apart from `data`: there the commands take a client and plain values, so tests call them without a command line.
"""

from collections.abc import Callable
from typing import Annotated, Literal

from cyclopts import Parameter

from dynacache.cli.converters import DURATION, LEVEL
from dynacache.cli.output import Answer, Output, show
from dynacache.cli.session import CacheClient, Connection, KeyConnection, connected, in_session

__all__ = [
    "DEFAULT_CONNECTION",
    "DEFAULT_KEYS",
    "LevelOption",
    "OutputOption",
    "TtlOption",
    "delete",
    "exists",
    "fetch",
    "get",
    "increment",
    "mget",
    "persist",
    "set_command",
    "touch",
    "ttl",
    "with_client",
]

_Level = Literal["one", "quorum", "strict_quorum", "all"] | None
_LEVEL_HELP = "How many replicas must answer; left out, the default of reads (one) or writes (quorum)."
LevelOption = Annotated[_Level, LEVEL, Parameter(help=_LEVEL_HELP)]
OutputOption = Annotated[Output, Parameter(help="Text and tables for people, or one JSON document.")]
TtlOption = Annotated[
    float | None,
    DURATION,
    Parameter(help="TTL in seconds or as a duration such as 10m; inf for none. Default: the namespace's TTL."),
]
DEFAULT_CONNECTION = Connection()
DEFAULT_KEYS = KeyConnection()


def with_client(connection: Connection, output: Output, body: Callable[[CacheClient], Answer]) -> int:
    """Open a client, run a command's body on it (or on the namespace and the session that the connection names), print
    the answer; return the exit code."""
    name, path = (
        (connection.namespace_name, connection.session) if isinstance(connection, KeyConnection) else ("", None)
    )
    with connected(connection) as client, in_session(client.namespace(name) if name else client, path) as session:
        answer = body(session)
    return show(answer, output)


def get(
    key: str,
    *,
    level: LevelOption = None,
    raw_file: str | None = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Print the value of a key; exit code 3 when there is none.

    Parameters
    ----------
    raw_file
        Write the value's bytes to this file (- is standard output) instead of printing it.
    """
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.get(client, key, level, raw_file))


def set_command(
    key: str,
    value: str | None = None,
    *,
    json: Annotated[bool, Parameter(negative=())] = False,
    raw_file: str | None = None,
    ttl: TtlOption = None,
    sliding: Annotated[bool, Parameter(negative=())] = False,
    if_absent: Annotated[bool, Parameter(negative=())] = False,
    if_present: Annotated[bool, Parameter(negative=())] = False,
    if_version: str | None = None,
    previous: Annotated[bool, Parameter(negative=())] = False,
    tag: Annotated[tuple[str, ...], Parameter(negative=())] = (),
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Store a value; exit code 3 when a condition did not hold.

    Parameters
    ----------
    value
        Text to store.
    json
        VALUE is a JSON document: store what it says, 5 as a number that can be incremented. Else 5 is text.
    raw_file
        Store the bytes of this file (- is standard input) instead of VALUE.
    sliding
        Let reads renew the time to live, which --ttl or the namespace must name.
    if_absent
        Only if there is no value. Below level strong two nodes may both say yes to two callers at once.
    if_present
        Only if there is a value.
    if_version
        Only if the key still has this version, as `fetch` prints it.
    previous
        Print the value that was replaced.
    tag
        A word by which `invalidate tag` ends the value; may be given several times.
    """
    from dynacache.cli import data

    stored = data.value_from(value, json, raw_file)
    return with_client(
        connection,
        output,
        lambda client: data.set_value(
            client,
            key,
            stored,
            ttl=ttl,
            sliding=sliding,
            only_if_absent=if_absent,
            only_if_present=if_present,
            version=if_version,
            previous=previous,
            level=level,
            tags=tag,
        ),
    )


def delete(
    key: str,
    *,
    previous: Annotated[bool, Parameter(negative=())] = False,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Delete a key; done as well when there was none.

    Parameters
    ----------
    previous
        Print the value that the key had; exit code 3 when it had none.
    """
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.delete(client, key, level, previous))


def exists(
    key: str, *, level: LevelOption = None, connection: KeyConnection = DEFAULT_KEYS, output: OutputOption = "table"
) -> int:
    """Say whether a key has a value; exit code 3 when not."""
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.exists(client, key, level))


def ttl(
    key: str, *, level: LevelOption = None, connection: KeyConnection = DEFAULT_KEYS, output: OutputOption = "table"
) -> int:
    """Print the seconds a value has left to live; exit code 3 when there is none."""
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.ttl(client, key, level))


def touch(
    key: str,
    seconds: Annotated[float, DURATION],
    *,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Set a key's TTL, in seconds or as a duration such as 10m; exit code 3 if the key is missing."""
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.touch(client, key, seconds, level))


def persist(
    key: str, *, level: LevelOption = None, connection: KeyConnection = DEFAULT_KEYS, output: OutputOption = "table"
) -> int:
    """Remove a key's TTL; exit code 3 if the key is missing."""
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.persist(client, key, level))


def increment(
    key: str,
    delta: int = 1,
    *,
    ttl: TtlOption = None,
    ttl_on_create: Annotated[bool, Parameter(negative=())] = False,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Add to a counter and print its value.

    Parameters
    ----------
    ttl_on_create
        Apply --ttl only if this increment creates the key, as a fixed-window rate limit needs.
    """
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.increment(client, key, delta, ttl, level, ttl_on_create))


def mget(
    *keys: str, level: LevelOption = None, connection: KeyConnection = DEFAULT_KEYS, output: OutputOption = "table"
) -> int:
    """Print the values of keys; exit code 3 when none of them has one."""
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.mget(client, keys, level))


def fetch(
    key: str,
    *,
    siblings: Annotated[bool, Parameter(negative=())] = False,
    level: LevelOption = None,
    connection: KeyConnection = DEFAULT_KEYS,
    output: OutputOption = "table",
) -> int:
    """Print a value with its version, instants, time to live and the receipt of the read.

    Parameters
    ----------
    siblings
        Show every concurrent version too.
    """
    from dynacache.cli import data

    return with_client(connection, output, lambda client: data.fetch(client, key, level, siblings))

"""Option types that several commands share.

`DURATION`, `SIZE` and `LEVEL` connect an option to `dynacache.common.parsing`, as in ``Annotated[float, DURATION]``.
"""

import contextlib
import json
import math
from collections.abc import Callable, Sequence
from typing import Annotated, Any, Final, Literal

import cyclopts
from cyclopts import Parameter, Token

from dynacache.cli.output import Output
from dynacache.common.parsing import parse_duration, parse_level, parse_size
from dynacache.errors import InvalidOption, InvalidRequest

_TTL_LIMIT_S: Final = 2.0**30


def _parameter(parse: Callable[[str, str], object], name: str) -> Parameter:
    def convert(_: Any, tokens: Sequence[Token]) -> object:
        return parse(tokens[0].value, tokens[0].keyword or name)

    return Parameter(converter=convert, metavar=name.upper())


def parse_ttl(text: str, option: str) -> float:
    """Return the seconds of a TTL, which may be infinite. Raises InvalidOption."""
    seconds = parse_duration(text, option)
    if seconds <= 0:
        raise InvalidOption(
            f"{option}: got {text:.80}, expected a duration above 0, such as 60 or 10m, or inf for none"
        )
    if _TTL_LIMIT_S < seconds < math.inf:
        raise InvalidOption(f"{option}: got {text:.80}, expected a duration of up to 34 years, not a timestamp")
    return seconds


def _level(kind: Any, tokens: Sequence[Token]) -> Any:
    """Normalise the spelling, then let cyclopts check it against the levels that this option offers."""
    token = tokens[0].evolve(value=tokens[0].value.lower())
    with contextlib.suppress(InvalidOption):
        token = token.evolve(value=str(parse_level(token.value, "level")))
    return cyclopts.convert(kind, [token])


DURATION: Final = _parameter(parse_duration, "duration")
SIZE: Final = _parameter(parse_size, "size")
TTL: Final = _parameter(parse_ttl, "duration")
LEVEL: Final = Parameter(converter=_level)


Flag = Annotated[bool, Parameter(negative=(), show_default=False)]
Repeated = Annotated[tuple[str, ...], Parameter(negative=(), show_default=False)]
LevelName = Literal["one", "quorum", "strict_quorum", "all"]
LevelOption = Annotated[
    Literal["one", "quorum", "strict_quorum", "all", "strong", "eventual"] | None,
    LEVEL,
    Parameter(help="Consistency level. Default: eventual, the namespace's (one for reads, quorum for writes)."),
]
TtlOption = Annotated[
    float | None,
    TTL,
    Parameter(help="TTL in seconds or as a duration such as 10m; inf for none. Default: the namespace's TTL."),
]
TagOption = Annotated[Repeated, Parameter(help="Tag the value for `invalidate tag`; repeatable.")]
WaitOption = Annotated[Flag, Parameter(help="Wait until it finishes. Ctrl-C only stops the waiting.")]
OutputOption = Annotated[Output, Parameter(help="Output format.")]


def check_ranges(options: object, **ranges: tuple[float, float]) -> None:
    """Raise InvalidOption if one of the named attributes is outside its inclusive range."""
    for name, (lowest, highest) in ranges.items():
        given = getattr(options, name)
        for value in given if isinstance(given, tuple) else (given,):
            if value is not None and not lowest <= value <= highest:
                raise InvalidOption(f"--{name.replace('_', '-')}: got {value}, expected {lowest} to {highest}")


def parse_json(text: str) -> Any:
    """Parse an argument given with ``--json``."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InvalidRequest(f"--json: got {text!r:.80}, expected a JSON document: {error}") from error


def parse_version(text: str, name: str) -> bytes:
    """Parse a version as `fetch` prints it."""
    try:
        return bytes.fromhex(text)
    except ValueError as error:
        raise InvalidRequest(f"{name}: got {text!r:.80}, expected a version as printed by `dynacache fetch`") from error


def check_minimum(name: str, value: int, minimum: int) -> None:
    """Raise InvalidOption if an option is too small."""
    if value < minimum:
        raise InvalidOption(f"{name}: got {value}, expected at least {minimum}")


def encode_key(text: str) -> bytes:
    """Return the bytes of a command-line argument, even if they are not UTF-8."""
    return text.encode("utf-8", "surrogateescape")


def has_wildcard(text: str) -> bool:
    """Return whether an argument looks like a glob pattern."""
    return any(character in text for character in "*?[")


def key_not_found(key: str, for_patterns: str, reason: str = "") -> str:
    """Say that a key does not exist. If it looks like a pattern, name the command that takes one."""
    message = f"key {key!r} not found" + (f" ({reason})" if reason else "")
    return f"{message}; for a pattern, use `dynacache {for_patterns}`" if has_wildcard(key) else message


def _reject_option(_: Any, value: str | None) -> None:
    if value and value.startswith("--"):
        raise ValueError("expected a file name, or - for a standard stream")


FILE_OR_STREAM: Final = Parameter(allow_leading_hyphen=True, validator=_reject_option, metavar="FILE")
"""Lets a lone ``-`` through, which cyclopts would otherwise take for an option."""

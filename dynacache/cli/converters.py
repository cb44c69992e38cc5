"""Connect `dynacache.parsing` to command-line options.

Annotate an option with one of these, as in ``Annotated[float, DURATION]``. A bad value raises InvalidOption with the
name of the option.
"""

import contextlib
from collections.abc import Callable, Sequence
from typing import Any, Final

import cyclopts
from cyclopts import Parameter, Token

from dynacache.errors import InvalidOption
from dynacache.parsing import parse_duration, parse_level, parse_size

__all__ = ["DURATION", "LEVEL", "SIZE"]


def _parameter(parse: Callable[[str, str], object], name: str) -> Parameter:
    def convert(_: Any, tokens: Sequence[Token]) -> object:
        return parse(tokens[0].value, tokens[0].keyword or name)

    return Parameter(converter=convert, metavar=name.upper())


def _level(kind: Any, tokens: Sequence[Token]) -> Any:
    """Normalise the spelling, then let cyclopts check it against the levels that this option offers."""
    token = tokens[0]
    with contextlib.suppress(InvalidOption):
        token = token.evolve(value=str(parse_level(token.value, "level")))
    return cyclopts.convert(kind, [token])


DURATION: Final = _parameter(parse_duration, "duration")
SIZE: Final = _parameter(parse_size, "size")
LEVEL: Final = Parameter(converter=_level)

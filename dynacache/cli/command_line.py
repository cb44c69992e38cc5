"""Accept two habits of redis-cli users: commands in capitals, and connection options before the command."""

from collections.abc import Sequence
from typing import Final

import attrs
from cyclopts import App

from dynacache.cli.connection import KeyConnection

_SHARED: Final = {f"--{each.name.replace('_', '-')}": each for each in attrs.fields(KeyConnection) if not each.kw_only}
_FLAGS: Final = frozenset(name for name, each in _SHARED.items() if each.default is False)
_OPTIONS: Final = frozenset({*_SHARED, "-s", "-n", "--output"})


def normalized(app: App, arguments: Sequence[str]) -> list[str]:
    """Return a command line with its command first and in lower case. Keys and values stay as they are."""
    start = _end_of_options(arguments)
    command = []
    for word in arguments[start:]:
        name = word.lower()
        if name.startswith("-") or name not in app:
            break
        command.append(name)
        app = app[name]
    rest = arguments[start + len(command) :]
    if app.default_command is None:  # only help or an error can follow, and the options concern neither
        return [*command, *rest] or list(arguments)
    return [*command, *arguments[:start], *rest]


def _end_of_options(arguments: Sequence[str]) -> int:
    position = 0
    while position < len(arguments):
        name, has_value, _ = arguments[position].partition("=")
        if name not in _OPTIONS:
            break
        position += 1 if has_value or name in _FLAGS else 2
    return position

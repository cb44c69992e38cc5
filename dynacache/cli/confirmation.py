"""Asks the person at a terminal before a change that cannot be undone."""

import sys

from dynacache.errors import InvalidOption


def confirm_by_name(command: str, name: str, *consequences: str) -> None:
    """Raise InvalidOption unless the name is typed again. Commas between several names count as spaces."""
    for consequence in consequences:
        print(consequence, file=sys.stderr)
    print(f"Type {name!r} to confirm: ", end="", file=sys.stderr, flush=True)
    typed = " ".join(sys.stdin.readline().replace(",", " ").split())
    if typed != name:
        raise InvalidOption(f"{command}: got {typed!r}, expected {name!r}; nothing was changed")

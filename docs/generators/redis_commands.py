"""The Redis commands that a node serves, and those that it refuses."""

from collections.abc import Iterator

from docs.generators.text import table
from dynacache.core.redis.commands import GROUPS
from dynacache.core.redis.table import COMMANDS, UNSUPPORTED


def _names(names: list[str]) -> str:
    return ", ".join(f"`{name.replace('|', ' ')}`" for name in sorted(names))


def supported() -> Iterator[str]:
    """Yield a heading and a table for each group. Commands with the same note share a row."""
    for group in GROUPS:
        by_note: dict[str, list[str]] = {}
        for command in COMMANDS.values():
            if command.group == group:
                by_note.setdefault(command.note, []).append(command.name)
        yield f"## {group}"
        yield from table(["Commands", "Notes"], [[_names(by_note[note]), note] for note in sorted(by_note, key=bool)])


def unsupported() -> Iterator[str]:
    """Yield the refused commands by feature."""
    rows = [[feature, _names(names.split())] for feature, names in UNSUPPORTED.items()]
    yield from table(["Feature", "Commands"], rows)


LISTS = {"redis-commands": supported, "unsupported-redis-commands": unsupported}

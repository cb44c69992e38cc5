"""Finds the line of a setting in a scenario file, which the TOML parser does not keep."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

import attrs

from dynacache.errors import InvalidOption

from ..faults.values import Mistake, plain_key

_HEADER = re.compile(r"""\s*\[\[?\s*([\w-]+)\s*(?:\.\s*["']?([\w -]+)["']?\s*)?\]\]?\s*(#.*)?""")
_KEY = re.compile(r"""\s*["']?([\w -]+)["']?\s*[=.]""")


@attrs.frozen
class Source:
    """The text of a scenario."""

    name: str
    text: str

    def place(self, table: str, index: int = 0, key: str = "") -> str:
        """Name the line of a key in the top level or in one of the tables of a name, or else that of the table.

        A key of an inner table is written as ``mix.get``.
        """
        lines = self._lines()
        nearest = [(table, index, key), (table, index, key.partition(".")[0]), (table, index, ""), ("", 0, table)]
        line = next((lines[each] for each in nearest if each in lines), 0)
        return f"{self.name}, line {line}" if line else self.name

    @contextmanager
    def within(self, table: str, index: int = 0) -> Iterator[None]:
        """Turn a mistake in a block into an InvalidOption that has its place."""
        try:
            yield
        except Mistake as mistake:
            raise InvalidOption(f"{self.place(table, index, mistake.key)}: {mistake}") from None

    def _lines(self) -> dict[tuple[str, int, str], int]:
        lines: dict[tuple[str, int, str], int] = {}
        indexes = {"": 0}
        table = inner = ""
        for number, line in enumerate(self.text.split("\n"), 1):
            if header := _HEADER.fullmatch(line):
                table = plain_key(header[1])
                inner = plain_key(header[2] or "")
                indexes[table] = indexes.get(table, -1) + 1 if "[[" in line else indexes.get(table, 0)
                lines[table, indexes[table], inner] = number
                lines.setdefault(("", 0, table), number)
            elif key := _KEY.match(line):
                lines.setdefault((table, indexes[table], f"{inner}.{plain_key(key[1])}".lstrip(".")), number)
        return lines

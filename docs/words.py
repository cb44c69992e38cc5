"""Counts the words of each page of the manual: ``python -m docs.words``.

tests/test_manual_shape.py limits the written words, separately for users and for maintainers.
"""

import re
import sys
from pathlib import Path
from typing import NamedTuple

_DOCS = Path(__file__).resolve().parent
MAINTAINERS_CONTENTS = _DOCS / "internals/index.md"
_BLOCK = re.compile(r"<!-- (?:generated|measured): .*?<!-- end -->", re.DOTALL)
_TABLE_OF_CONTENTS = re.compile(r"```\{toctree\}.*?\n\n(.*?)```", re.DOTALL)


class Words(NamedTuple):
    """The size of a page."""

    written: int
    generated: int
    """In the blocks that `docs.generate` and `docs.measure` write."""


def count(text: str) -> Words:
    """Count the words of a page, including those of its examples."""
    written = len(_BLOCK.sub("", text).split())
    return Words(written, generated=len(text.split()) - written)


def contents(page: Path) -> list[Path]:
    """Return the pages in a page's tables of contents."""
    tables = _TABLE_OF_CONTENTS.findall(page.read_text(encoding="utf-8"))
    return [(page.parent / f"{name}.md").resolve() for table in tables for name in table.split()]


def maintainers_pages() -> list[Path]:
    """Return the maintainers' contents page, and the pages that it lists."""
    return sorted([MAINTAINERS_CONTENTS, *contents(MAINTAINERS_CONTENTS)])


def users_pages() -> list[Path]:
    """Return every other page."""
    return sorted(set(_DOCS.rglob("*.md")) - set(maintainers_pages()))


def _table(title: str, pages: list[Path]) -> str:
    sizes = {str(page.relative_to(_DOCS)): count(page.read_text(encoding="utf-8")) for page in pages}
    total = Words(sum(size.written for size in sizes.values()), sum(size.generated for size in sizes.values()))
    rows = [f"{name:36}{size.written:8,}{size.generated:11,}" for name, size in {**sizes, "Total": total}.items()]
    return "\n".join([f"{title:36}{'Written':>8}{'Generated':>11}", *rows, ""])


if __name__ == "__main__":
    sys.stdout.write(f"{_table('For maintainers', maintainers_pages())}\n{_table('For users', users_pages())}")

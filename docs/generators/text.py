"""Reads docstrings, and writes Markdown."""

import ast
import inspect
import itertools
import re
from collections.abc import Iterator
from functools import lru_cache
from types import ModuleType
from typing import Any


def markdown(docstring: str) -> list[str]:
    """Convert a docstring to paragraphs of one line each. Parameters and fields become a Markdown list."""
    text = re.sub(
        r"^:(?:param|ivar) (\w+):", r"\n- `\1`:", inspect.cleandoc(docstring).replace("``", "`"), flags=re.MULTILINE
    )
    return [" ".join(paragraph.split()) for paragraph in re.split(r"\n\n+", text) if paragraph]


def table(columns: list[str], rows: list[list[str]]) -> Iterator[str]:
    """Yield a table, unless it has no rows."""
    if rows:
        lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in [columns, *rows]]
        yield "\n".join([lines[0], "|---" * len(columns) + "|", *lines[1:]])


@lru_cache(maxsize=1)
def _statements(module: ModuleType) -> list[ast.stmt]:
    return ast.parse(inspect.getsource(module)).body


def field_docs(owner: Any) -> dict[str, str]:
    """Return each public field that a class or module declares, with the docstring below it."""
    body = _statements(inspect.getmodule(owner))
    if inspect.isclass(owner):
        body = next(each.body for each in body if isinstance(each, ast.ClassDef) and each.name == owner.__name__)
    docs = {}
    for field, after in itertools.pairwise([*body, None]):
        if isinstance(field, ast.AnnAssign | ast.Assign):
            name = ast.unparse(field.target if isinstance(field, ast.AnnAssign) else field.targets[0])
            docs[name] = " ".join(markdown(after.value.value)) if isinstance(after, ast.Expr) else ""
    return {name: text for name, text in docs.items() if not name.startswith("_") and name != "type_name"}

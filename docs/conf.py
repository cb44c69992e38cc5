"""Sphinx configuration for the manual (`just docs`)."""

import ast
import inspect
import itertools
import re
import sys
from pathlib import Path
from typing import Any

import attrs
from docutils import nodes
from docutils.statemachine import StringList
from sphinx.application import Sphinx
from sphinx.util.docutils import SphinxDirective

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

project = "dynacache"
author = "the dynacache authors"
copyright = "the dynacache authors"

extensions = [
    "myst_parser",
    "sphinx.ext.autodoc",
    "sphinx.ext.napoleon",
]
exclude_patterns = ["_build"]
source_suffix = {".md": "markdown"}
default_role = "code"

myst_enable_extensions = ["colon_fence", "deflist", "fieldlist"]
myst_heading_anchors = 3

autodoc_member_order = "bysource"
autodoc_typehints = "signature"
add_module_names = False

html_theme = "furo"
html_title = "dynacache"
html_show_sphinx = False
html_copy_source = False


def attribute_docs(section: type) -> dict[str, str]:
    """Return the docstring of each field of a class."""
    body = ast.parse(inspect.getsource(section)).body[0].body
    return {
        field.target.id: " ".join(inspect.cleandoc(text.value.value).split())
        for field, text in itertools.pairwise(body)
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr) and isinstance(text.value, ast.Constant)
    }


class ConfigSections(SphinxDirective):
    """Lists every configuration option with its default and docstring."""

    def run(self) -> list[nodes.Node]:
        """Render the options as a Markdown definition list."""
        from dynacache.config import Config

        lines: list[str] = []
        for section in attrs.fields(attrs.resolve_types(Config)):
            docs = attribute_docs(section.type)
            for option in attrs.fields(section.type):
                if option.init:
                    name = f"{section.name}.{option.name}"
                    lines += [f"`{name}` = `{self.shown(option.default)}`", f": {docs[option.name]}", ""]
        container = nodes.container()
        self.state.nested_parse(StringList(lines, source="config"), self.content_offset, container)
        return container.children

    @staticmethod
    def shown(default: Any) -> str:
        """Format a default as TOML."""
        if default is None:
            return "none"
        if isinstance(default, tuple | list):
            return "[]"
        return f"{default:_}" if isinstance(default, int) and default >= 100_000 else repr(default).replace("'", '"')


WRAPPED = (
    r"^(?:[~\w.]*\.)?Call\[(.*)\]$",
    r"^.*Generator\[.*Call\[.*?\]\], .*?list\[.*?\], (.*)\]$",
    r"^.*Call\[.*Callable\[\[int\], (.*)\]\]$",
)
"""Internal return types that wrap an operation's result."""
CONSTRUCTED = ("Client", "RetryPolicy")
"""Classes that users construct themselves. The constructors of other client classes are internal."""
RESULTS = ("EventsLost", "Fetched", "KeyEvent", "Receipt", "ScanPage", "Sibling", "Written")
"""Classes whose signature shows their fields."""
SHORTER = {
    r"\*\*options: \S*Unpack\[\S*Writing\]": "**options: ttl, tags, level, timeout",
    r"\*\*options: \S*Unpack\[\S*Reading\]": "**options: level, timeout",
    r"~(?:\w+\.)+": "",
    r"str \| bytes \| int \| float \| \S*tuple\[\S*Any, \.\.\.\] \| None": "Member",
}


def plain_returns(app: Sphinx, what: str, name: str, thing: Any, options: Any, signature: str, returns: str) -> Any:
    """Show an operation's signature as the caller sees it."""
    if what == "class" and thing.__name__ not in CONSTRUCTED + RESULTS:
        return None if signature is None else ("", None)
    for wrapped in WRAPPED:
        returns = re.sub(wrapped, r"\1", returns) if returns else returns
    for long, short in SHORTER.items():
        signature = re.sub(long, short, signature) if signature else signature
    return signature, returns


def setup(app: Sphinx) -> None:
    """Register the extensions above."""
    app.add_directive("config-sections", ConfigSections)
    app.connect("autodoc-process-signature", plain_returns)

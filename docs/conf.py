"""Sphinx configuration for the manual (`just docs`)."""

from typing import Any

project = "dynacache"
author = "the dynacache authors"
copyright = "the dynacache authors"

extensions = ["myst_parser"]
exclude_patterns = ["_build"]
source_suffix = {".md": "markdown"}
default_role = "code"

myst_enable_extensions = ["colon_fence", "deflist", "fieldlist"]
myst_heading_anchors = 3

html_theme = "furo"
html_title = "dynacache"
html_show_sphinx = False
html_copy_source = False


def _link_to_the_included_changelog(_app: object, _page: str, source: list[str]) -> None:
    """Pages link to the repository's changelog, which the built manual includes as a page of its own."""
    source[0] = source[0].replace("](../../CHANGELOG.md", "](../changelog.md")


def setup(app: Any) -> None:
    """Register the hooks. Sphinx calls this."""
    app.connect("source-read", _link_to_the_included_changelog)

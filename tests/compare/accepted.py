"""The rows that may be worse than on the previous release, because the changelog says so."""

import re

from tests.acceptance.releases import ROOT

ACCEPTED = {}
"""For a pattern of rows, words from the newest section of the changelog."""


def line_for(row):
    """Return the changelog's line that explains a worse row, or None."""
    newest = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]
    quotes = [quote for pattern, quote in ACCEPTED.items() if re.fullmatch(pattern, str(row))]
    return next((line for line in newest.splitlines() if any(quote in line for quote in quotes)), None)

"""Every client URL in the manual is accepted."""

import re
from pathlib import Path

from dynacache.client.settings import parse_settings
from dynacache.common.wire.credentials import format_token
from dynacache.errors import InvalidRequest

ROOT = Path(__file__).parents[2]
URL = re.compile(r"""\b(?:dynacache|memory)://[^\s`'"]*""")
VARIABLE = re.compile(r"\$\(?\{?\w+\}?\)?|\{\w+\}")
SUFFIXES = {".md", ".py", ".yaml", ".yml", ".toml", ".service"}


def documented_urls():
    for path in [ROOT / "README.md", *(ROOT / "docs").rglob("*")]:
        if path.suffix in SUFFIXES and not any(part.startswith("_") for part in path.relative_to(ROOT).parts):
            for url in URL.findall(path.read_text(encoding="utf-8")):
                is_grammar = "[?option=value" in url or url == "dynacache://"
                if not is_grammar:
                    yield path.name, url.rstrip(").,")


def test_every_url_in_the_manual_parses():
    urls = list(documented_urls())
    refused = []
    for page, url in urls:
        filled_in = VARIABLE.sub("name", re.sub(r"\$?\w*TOKEN", format_token(bytes(32)), url))
        try:
            parse_settings(filled_in, 1, 1024)
        except InvalidRequest as error:
            refused.append((page, url, str(error)))
    assert len(urls) >= 10
    assert refused == []

"""The suggestions for Redis commands name commands and options that exist."""

import re
from pathlib import Path

from dynacache.cli.app import app
from dynacache.cli.redis_commands import EQUIVALENTS


def test_every_equivalent_exists():
    for line in EQUIVALENTS.values():
        _, apps, options = app.parse_commands(line.split())
        names = {name for argument in apps[-1].assemble_argument_collection() for name in argument.names}
        assert "--server" in names, line
        assert set(options) <= names, line


def test_the_manual_lists_every_redis_command():
    reference = Path(__file__).parents[2] / "docs/reference"
    manual = (reference / "redis.md").read_text("utf-8").split("## Python equivalents")[1]
    manual += (reference / "api.md").read_text("utf-8").split("## Collections")[1]
    assert {name.upper() for name in EQUIVALENTS} <= set(re.findall(r"[A-Z]{3,}", manual))

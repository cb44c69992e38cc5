"""Words of Redis on the command line."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from dynacache.cli.redis_words import COUNTERPARTS, counterpart
from tests.cli.conftest import Ran

Command = Callable[..., Ran]
_COLLECTIONS = Path(__file__).parents[2] / "docs" / "reference" / "redis.md"


def test_a_word_of_redis_is_answered_with_the_command(command: Command) -> None:
    assert command("HSET", "cart", "tea", "2") == Ran(
        2, "", "dynacache: HSET is `dynacache hash set` here (see --help)\n"
    )
    assert "Unknown command" in command("nonsense").err
    assert counterpart("nonsense") is None


@pytest.mark.parametrize("meant", sorted(set(COUNTERPARTS.values())))
def test_the_command_exists(command: Command, meant: str) -> None:
    words = meant.split()
    option = words.pop() if words[-1].startswith("--") else ""
    shown = command(*words, "--help")
    assert f"dynacache {' '.join(words)}" in shown.out
    assert option in shown.out


def test_the_docs_have_every_word() -> None:
    table = set(re.findall(r"[A-Z]{3,}", _COLLECTIONS.read_text("utf-8")))
    assert {word.upper() for word in COUNTERPARTS} <= table

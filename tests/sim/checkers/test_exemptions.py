"""Every exemption has a row in the simulator's manual, which quotes the sentence that allows it."""

import re
from pathlib import Path

from sim.checkers.exemptions import Exemption

PAGE = Path(__file__).parents[3] / "docs/internals/simulator.md"
ROWS = re.findall(r"^\| ([a-z ]+) \| .+ \| \[(.+)\]\((.+)\) \|$", PAGE.read_text(), re.MULTILINE)


def test_the_table_lists_every_exemption():
    assert [name for name, _, _ in ROWS] == list(Exemption)


def test_each_quoted_sentence_is_on_its_page():
    assert [name for name, sentence, page in ROWS if sentence not in (PAGE.parent / page).read_text()] == []

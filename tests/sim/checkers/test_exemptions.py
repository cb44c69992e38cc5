"""Every exemption quotes the sentence of the manual that allows it, and says what evidence it needs."""

from docs.generators.text import field_docs
from sim.checkers.exemptions import Exemption
from tests.pages import ROOT, read


def is_quoted(exemption):
    return bool(exemption.sentence) and exemption.sentence in read(ROOT / "docs" / f"{exemption.page}.md")


def test_each_quoted_sentence_is_on_its_page():
    assert [(each.page, each.sentence) for each in Exemption if not is_quoted(each)] == []


def test_every_exemption_names_its_evidence():
    evidence = field_docs(Exemption)
    assert [each for each in Exemption if not evidence[each.name]] == []

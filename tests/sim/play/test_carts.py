"""Scenarios with carts follow each article to the end."""

import re

import pytest

from sim.play.carts import articles_text
from sim.play.guarantees import findings
from sim.play.timeline import shown_calls, timeline
from tests.sim.play.scenarios import CARTS, played, verdict

pytestmark = pytest.mark.slow

ALL_ADDITIONS = "every addition"


def test_merges_keep_every_addition():
    run = played(CARTS, records=True)
    totals = run.totals()
    assert (totals.lost_additions, totals.unresolved_conflicts, verdict(run, ALL_ADDITIONS)) == (0, 0, "held")
    assert f"the carts hold {totals.calls} of {totals.calls} additions" in [each.detail for each in findings(run)]
    merge = next(call for call in run.calls if call.resolves_conflict)
    contents = [run.carts.articles(merge.key, [number]) for number in (*merge.merged, merge.value)]
    assert set(contents[-1]) == {merge.value}.union(*contents[:-1])
    assert re.findall(r"\((.*?)\)", shown_calls(run)[merge].why) == list(map(articles_text, contents))
    assert timeline(run, "cart1")[-1].what == f"the cart has articles 1-{totals.calls}"


def test_plain_sets_lose_additions_but_no_write():
    run = played(CARTS.replace("merge", "set"), records=True)
    assert run.totals().lost_additions > run.totals().lost_writes == 0
    assert (verdict(run, ALL_ADDITIONS), verdict(run, "is lost")) == ("violated", "held")
    assert all("a plain set that had not read it" in shown_calls(run)[call].why for call in run.carts.lost)


def test_a_lost_merge_loses_the_additions_that_it_carried():
    run = played(CARTS + "[[fault]]\nat = 6\nduration = 2\ncrash = ['n3', 'n4']", records=True)
    assert run.lost == run.carts.lost
    assert len(run.lost) > 2
    assert verdict(run, ALL_ADDITIONS) == "not covered"
    shown = shown_calls(run)
    assert all(f"No final cart has article {call.value}." in shown[call].why for call in run.lost)


def test_an_expired_cart_is_no_loss():
    run = played("duration = 6\nload = { keys = 2, rate = 1, ttl = 0.5, mix = { merge = 1 } }")
    assert (run.totals().lost_additions, run.totals().lost_writes) == (0, 0)


def test_siblings_that_are_left_are_counted():
    run = played(CARTS.replace("duration = 12", "duration = 7"), records=True)
    assert (run.totals().unresolved_conflicts, run.totals().lost_additions) == (1, 0)
    assert timeline(run, "cart1")[-1].what.endswith("unmerged siblings")


def test_siblings_of_one_coordinator_show_their_dots_and_contexts():
    run = played("duration = 1\nload = { keys = 1, rate = 100, mix = { merge = 1 } }", records=True)
    pattern = r"v\d+ \(dot n\d:(\d+), read \{n\d:(\d+)\}\), sibling v\d+ \(dot n\d:(\d+), "
    found = [each.groups() for entry in timeline(run, "cart1") if (each := re.search(pattern, entry.what))]
    assert found
    assert all(int(read) < int(sibling) < int(own) for own, read, sibling in found)

"""A new node is refused if its zone is probably misspelled. Names that a cluster already has keep working."""

import pytest

from dynacache.common.placement.identity import location
from dynacache.core.cluster.bootstrap.core import Founded, Joined
from dynacache.core.cluster.bootstrap.messages import Known, encode
from dynacache.core.placement.bootstrap_record import BootstrapRecord, Candidate
from dynacache.errors import InvalidOption
from tests.core.cluster.bootstrap.steps import address, bootstrap, failure, settle

STRAY = ["a ", " a", '"a"', "'a'", "\u201ca\u201d", '""']


def cluster(**zones):
    """The state of a cluster that was founded without the check."""
    founders = [Candidate(name, 1, *address(name), location(zone, name), 1) for name, zone in zones.items()]
    record = BootstrapRecord.of_candidates(founders, 1024, 3)
    return Known("x", record, record.first_table(founders), 15)


def joined(known, name, zone):
    process = bootstrap(name, None, "x", zone=location(zone, name), incarnation=2)
    process.tick(0.0)
    process.handle_reply(0.0, address("x"), encode(known))
    return process


@pytest.mark.parametrize("zone", STRAY)
def test_a_founder_with_stray_characters_exits_and_the_others_wait_for_it(zone):
    good, bad = bootstrap("x", 2, "y", zone="a"), bootstrap("y", 2, "x", zone=zone)
    settle(good, bad)
    assert isinstance(failure(bad), InvalidOption)
    assert f"waiting for y to correct its zone: got {zone!r}" in good.waiting()
    corrected = bootstrap("y", 2, "x", zone="a", incarnation=2)
    settle(good, corrected, start_s=10.0)
    assert isinstance(good.outcome, Founded)


def test_founders_must_agree_on_letter_case():
    founders = [bootstrap("x", 2, "y", zone="a"), bootstrap("y", 2, "x", zone="A")]
    settle(*founders)
    assert not any(isinstance(each.outcome, Founded) for each in founders)
    assert any("spell a zone the same way" in str(failure(each)) for each in founders if each.outcome)


@pytest.mark.parametrize("zone", [*STRAY, "A", "c "])
def test_a_new_node_is_refused(zone):
    assert f"zone: got {zone!r}" in str(failure(joined(cluster(x="a", y="b"), "new", zone)))


def test_a_tidy_name_is_refused_where_the_ring_spells_it_otherwise():
    assert "another node has 'a '" in str(failure(joined(cluster(x="a ", y="b"), "new", "a")))


@pytest.mark.parametrize("zone", ["a", "C", "rack 7", ""])
def test_other_names_are_accepted(zone):
    assert isinstance(joined(cluster(x="a", y="b"), "new", zone).outcome, Joined)


@pytest.mark.parametrize("zone", [*STRAY, "A"])
def test_a_name_in_use_still_restarts_and_gets_more_nodes(zone):
    known = cluster(x="a", y=zone)
    assert isinstance(joined(known, "y", zone).outcome, Joined)
    assert isinstance(joined(known, "new", zone).outcome, Joined)
    from_disk = bootstrap("y", 1, zone=location(zone, "y"), incarnation=2)
    from_disk.resume(known)
    assert isinstance(from_disk.outcome, Joined)

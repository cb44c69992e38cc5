"""Which side gives way when founders have formed a second cluster, and a start from a copied directory."""

import attrs
import pytest

from dynacache.common.placement.table import MemberState
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.cluster.bootstrap.messages import Known
from dynacache.core.cluster.bootstrap.outcome import Joined
from dynacache.core.cluster.bootstrap.split import FORGET_AFTER_S
from dynacache.errors import AddressInUse
from tests.core.cluster.bootstrap.steps import bootstrap, failure, settle


def founded(names, incarnation=1):
    founders = [bootstrap(name, len(names), *names, incarnation=incarnation) for name in names]
    settle(*founders)
    return founders


def late_member(names="abc", **options):
    founders = founded(names)
    if options.pop("is_pinned", False):
        options["expected_cluster_id"] = founders[0].cluster_id
    member = bootstrap("m", None, names[0], **options)
    settle(*founders, member)
    member.set_table(
        member.outcome.table.with_entry(attrs.evolve(member.outcome.entry, state=MemberState.NORMAL, version=4))
    )
    return member


def test_founders_that_start_slowly_are_called_back_into_their_cluster():
    member, again = late_member(), bootstrap("b", 3, *"abc", incarnation=2)
    settle(member, again, start_s=2.0)
    assert again.cluster_id == member.cluster_id


@pytest.mark.parametrize(("old", "new"), [("abc", "abc"), ("abcd", "bcd")])
def test_a_member_follows_its_restarted_founders(old, new):
    member, founders = late_member(old), founded(new, 2)
    settle(member, *founders, start_s=10.0)
    assert [each.next_cluster for each in founders] == [None] * 3
    member.rejoin()
    assert member.cluster_id == founders[0].cluster_id
    assert (member.outcome.entry.state, member.wants_to_join, member.why_replaced()) == (
        MemberState.OUTSIDE,
        True,
        None,
    )


@pytest.mark.parametrize(("option", "remedy"), [("is_durable", "delete its data"), ("is_pinned", "cluster.cluster_id")])
def test_any_other_member_names_the_remedy_until_the_founders_are_back(option, remedy):
    member, founders = late_member(**{option: True}), founded("abc", 2)
    settle(member, *founders, start_s=10.0)
    assert member.next_cluster is None
    assert any("m" in each.split.others for each in founders)
    for each in (member, *founders):
        each.tick(20.0 + FORGET_AFTER_S)
    assert remedy in member.why_replaced()
    assert not any(each.split.others or each.why_replaced() for each in founders)
    member.set_connected(frozenset("abc"))
    member.tick(100.0)
    assert member.why_replaced() is None


@pytest.mark.parametrize("new", ["a", "ax", "ab"])
def test_a_minority_that_founds_a_cluster_by_mistake_replaces_nothing(new):
    member, founders = late_member(), founded(new, 2)
    settle(member, *founders, start_s=10.0)
    assert (member.next_cluster, member.why_replaced()) == (None, None)
    assert member.split.others


def test_only_one_side_gives_way_if_the_clocks_were_set_back():
    member, founders = late_member(), founded("abc", 0)
    settle(member, *founders, start_s=10.0)
    assert member.next_cluster is None
    assert [each.next_cluster.record.cluster_id for each in founders] == [member.cluster_id] * 3


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize("founders", [None, 1])
def test_a_directory_at_a_new_address_is_used_only_if_its_node_is_gone(is_running, founders):
    a, b = founded("ab")
    copy = Bootstrap(node_id="a", incarnation=9, host="elsewhere", port=1, founders=founders)
    copy.resume(Known("a", a.outcome.record, a.outcome.table))
    settle(copy, b, *[a] * is_running, start_s=100.0)
    if is_running:
        assert isinstance(failure(copy), AddressInUse)
    else:
        assert isinstance(copy.outcome, Joined)
        assert copy.cluster_id == b.cluster_id

"""Restarts of a sole founder and duplicate names, through real handshakes under virtual time."""

import random

import attrs
import pytest

from dynacache.common.placement.table import MemberState
from dynacache.common.wire.handshake import Initiator
from dynacache.common.wire.messages import BIRTH, PROOF, TABLE
from dynacache.core.cluster.bootstrap.core import REJOIN_WAIT_S, Bootstrap
from dynacache.core.cluster.bootstrap.messages import Known, encode
from dynacache.core.cluster.bootstrap.outcome import Founded, Joined
from dynacache.core.cluster.bootstrap.rejoin import NodeAcceptor
from dynacache.errors import AddressInUse, AuthenticationFailed, ClusterMismatch
from dynacache.types import Role
from tests.core.cluster.bootstrap.steps import address, bootstrap, exchange, failure, settle


def call(member, founder, message=None, proof=None):
    """A member of another cluster connects; it is always refused in the end."""
    acceptor = NodeAcceptor(founder, "secret", b"1" * 32, lambda: None)
    initiator = Initiator(Role.PEER, member.cluster_id, member.node_id, "secret", b"2" * 32)
    known = encode(Known(member.node_id, member.outcome.record, member.outcome.table))

    def talk():
        (real,) = initiator.receive(*acceptor.receive(initiator.first()))
        acceptor.receive(proof or real)
        acceptor.receive(message or [BIRTH, known])

    with pytest.raises(AuthenticationFailed if proof else ClusterMismatch):
        talk()
    assert not acceptor.done


def survivor(founders=1):
    a, b = bootstrap("a", founders), bootstrap("b", founders, "a")
    settle(a, b)
    return b


@pytest.mark.parametrize("seed", range(10))
def test_a_sole_founder_rejoins_before_it_serves_although_a_call_is_lost(seed):
    member, founder = survivor(), bootstrap("a", 1, incarnation=2, rejoin_wait_s=REJOIN_WAIT_S)
    now_s, start_s, calls = 10.0, random.Random(seed).uniform(11, 15), 0
    while founder.outcome is None:
        now_s += 0.01
        asks = member.tick(now_s)
        if now_s >= start_s:
            founder.tick(now_s)
            if asks and (calls := calls + 1) > 1:
                call(member, founder, [BIRTH, asks[0].message])
    assert isinstance(founder.outcome, Joined)
    assert founder.cluster_id == member.cluster_id


def test_after_a_restart_of_all_nodes_a_new_cluster_starts():
    founder, other = bootstrap("b", 1, rejoin_wait_s=REJOIN_WAIT_S), bootstrap("a", 1, "b")
    exchange(0.0, founder, other)
    assert founder.outcome is other.outcome is None
    settle(founder, other)
    assert isinstance(founder.outcome, Founded)
    assert other.cluster_id == founder.cluster_id


def test_a_late_call_brings_the_founder_back_as_a_new_incarnation():
    member, founder = survivor(), bootstrap("a", 1, incarnation=2)
    call(member, founder, [TABLE, 0, member.outcome.table.to_wire()])
    call(member, founder)
    founder.rejoin()
    assert founder.cluster_id == member.cluster_id
    assert (founder.outcome.complete, founder.outcome.entry.generation) == (False, 3)


@pytest.mark.parametrize("case", ["other founders", "other name", "left", "grown", "no secret"])
def test_unrelated_clusters_do_not_merge(case):
    member = survivor(2 if case == "other founders" else 1)
    founder = bootstrap("x" if case == "other name" else "a", 1, incarnation=2)
    if case == "left":
        table = member.outcome.table
        member.set_table(table.with_entry(attrs.evolve(table.entries["a"], state=MemberState.LEFT, version=9)))
    if case == "grown":
        settle(founder, joiner := bootstrap("c", None, "a"))
        founder.set_table(joiner.outcome.table)
    call(member, founder, proof=[PROOF, b""] if case == "no secret" else None)
    assert founder.next_cluster is None


def namesake(founders):
    return Bootstrap(node_id="a", incarnation=9, host="elsewhere", port=1, founders=founders, seeds=(address("b"),))


@pytest.mark.parametrize("founders", [None, 2])
def test_a_newcomer_with_the_name_of_a_live_node_is_refused(founders):
    a, b, twin = bootstrap("a", 2), bootstrap("b", 2, "a"), namesake(founders)
    settle(a, b)
    settle(a, b, twin, start_s=5.0)
    assert isinstance(failure(twin), AddressInUse)
    assert "the name a is in use by a running node at host-a:7400" in str(failure(twin))


@pytest.mark.parametrize("is_address_reused", [False, True])
def test_a_restart_at_a_new_address_keeps_the_name(is_address_reused):
    moved, others = namesake(None), [bootstrap("a", 1)] if is_address_reused else []
    settle(survivor(2), moved, *others, start_s=5.0)
    assert (moved.outcome.entry.host, moved.outcome.entry.state) == ("elsewhere", MemberState.NORMAL)

"""A load with every kind of call: nothing is counted on a healthy cluster, and each planted loss is."""

from collections import Counter

import attrs
import pytest

from dynacache.client.handles.sets import SetOf
from dynacache.errors import Overloaded
from sim.hosting.client import HostedClient
from sim.play.calling import Caller
from sim.play.counts import Run, Totals
from sim.play.load import Kind
from tests.sim.play.scenarios import MIX, MIXED, played, verdict

LASTING = f"duration = 2\n[load]\nkeys = 1\nttl = 600\n{MIX}\n"


@pytest.fixture(scope="module")
def healthy():
    return played(MIXED)


def test_deletes_invalidations_and_expiry_are_neither_losses_nor_misses(healthy):
    assert {call.kind for call in healthy.calls if not call.error} == set(healthy.scenario.load.mix)
    assert any(call.value is None for call in healthy.of_kind(Kind.GET))
    assert healthy.totals() == Totals(calls=120)
    assert verdict(healthy, "is lost") == verdict(healthy, "before any") == verdict(healthy, "agree") == "held"


def test_an_add_can_succeed_again_after_its_ttl(healthy):
    winners = Counter(call.key for call in healthy.of_kind(Kind.ADD) if call.is_acknowledged)
    assert set(winners.values()) == {1, 2}
    assert not healthy.second_winners


@pytest.mark.parametrize(
    ("owner", "method", "count", "guarantee"),
    [
        (HostedClient, "increment", "lost_increments", "is lost"),
        (SetOf, "add", "lost_members", "is lost"),
        (HostedClient, "add", "adds_with_two_winners", "is lost"),
        (HostedClient, "delete", "deleted_reads", "before any"),
        (HostedClient, "invalidate_tag", "invalidated_reads", "before any"),
    ],
)
def test_a_write_that_is_acknowledged_but_never_sent_is_reported(monkeypatch, owner, method, count, guarantee):
    monkeypatch.setattr(owner, method, lambda *_, **__: True)
    run = played(LASTING)
    assert getattr(run.totals(), count) > 0
    assert verdict(run, guarantee) == "violated"


def test_one_lost_increment_member_or_key_at_rest_is_found(healthy):
    remains = healthy.history.remains
    damaged = attrs.evolve(
        remains,
        at_rest=remains.at_rest - {"r7"},
        counters={**remains.counters, "c1": remains.counters["c1"] - 1},
        members={**remains.members, "s1": remains.members["s1"] - {1}},
    )
    run = Run.of(healthy.scenario, 1, attrs.evolve(healthy.history, remains=damaged))
    assert run.totals() == Totals(calls=120, lost_writes=1, lost_at_rest=1, lost_increments=1, lost_members=1)


def test_failed_calls_are_counted_by_kind_and_must_change_nothing(monkeypatch):
    send = Caller._send

    def refuse(caller, client, call):
        if call.kind in (Kind.INCREMENT, Kind.ADD_MEMBER):
            send(caller, client, call)
        raise Overloaded("planted")

    monkeypatch.setattr(Caller, "_send", refuse)
    run = played(LASTING)
    for kind in run.scenario.load.mix:
        assert getattr(run.totals(), kind.failures) == len(run.of_kind(kind)) > 0
    assert verdict(run, "refused") == "violated"


def test_a_renewal_that_is_acknowledged_but_dropped_is_reported(monkeypatch):
    sessions = "duration = 3\nload = { keys = 2, ttl = '400ms', mix = { get = 8, set = 1, touch = 8 } }"
    assert played(sessions).totals() == Totals(calls=120)
    monkeypatch.setattr(HostedClient, "touch", lambda client, key, _: client.exists(key))
    run = played(sessions)
    assert run.totals().expired_after_renewal == 2
    assert verdict(run, "before any") == "violated"

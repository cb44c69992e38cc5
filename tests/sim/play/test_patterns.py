"""Cached functions, locks and job queues: what real faults do to them, and that planted bugs are counted."""

import attrs
import pytest

from dynacache.client.handles.lists import List
from dynacache.client.locks import Lease
from dynacache.errors import Overloaded
from sim.hosting.client import HostedClient
from sim.play.calling import Caller
from sim.play.counts import Run, Totals
from sim.play.guarantees import checks
from sim.play.load import Kind
from sim.play.results import Result, Series
from tests.sim.play.scenarios import PATTERNS, played, verdict

CACHED = "duration = 2\nload = { keys = 2, ttl = 0.5, mix = { cached = 1 } }"
ALONE = "fault = [{at = 1, partition = [['a'], ['n1', 'n2', 'n3', 'b']]}]\n"
HALVES = "nodes = 4\nfault = [{at = 1, partition = [['n1', 'n2', 'a'], ['n3', 'n4', 'b']]}]\n"


@pytest.fixture(scope="module")
def healthy():
    return played(PATTERNS)


def test_a_healthy_cluster_loses_and_repeats_nothing(healthy):
    assert healthy.totals()._replace(database_loads=0) == Totals(calls=80)
    assert {call.is_declined for call in healthy.of_kind(Kind.LOCK)} == {True, False}
    assert all(call.value is not None for call in healthy.of_kind(Kind.POP))
    assert verdict(healthy, "is lost") == "held"


def test_a_run_repeats_exactly(healthy):
    assert played(PATTERNS).history.trace == healthy.history.trace


def test_concurrent_callers_share_one_load():
    run = played("duration = 1\nload = { keys = 2, query_time = '400ms', mix = { cached = 1 } }")
    assert run.totals() == Totals(calls=40, database_loads=2)


def test_the_verdicts_cover_a_load_of_cached_calls():
    run = played(CACHED)
    durability, refusals, freshness, _, agreement = checks(run)
    assert durability.finding.status == refusals.finding.status == "not checked"
    assert (freshness.finding.status, len(freshness.examined)) == ("held", len(run.calls))
    assert agreement.finding[1:] == ("held", "checked 2 keys")
    assert {call.key for call in agreement.examined if call.client} == {"f1", "f2"}
    assert verdict(played(CACHED.replace("ttl = 0.5, ", "")), "before any") == "not checked"


def test_a_cached_result_that_outlives_its_ttl_is_a_violation(monkeypatch):
    cached = HostedClient.cached
    monkeypatch.setattr(HostedClient, "cached", lambda client, **options: cached(client, **options | {"ttl": 60}))
    assert verdict(played(CACHED), "before any") == "violated"


def test_a_loss_is_a_violation_although_the_load_has_no_write():
    run = played(CACHED)
    history = attrs.evolve(run.history, remains=attrs.evolve(run.history.remains, at_rest=set()))
    assert verdict(Run.of(run.scenario, 1, history), "is lost") == "violated"


@pytest.mark.parametrize("kind", ["cached", "increment", "add_member", "push"])
def test_a_replica_that_misses_the_last_change_is_a_violation(kind):
    run = played(f"duration = 1\nload = {{ keys = 1, rate = 3, mix = {{ {kind} = 1 }} }}")
    assert verdict(run, "agree") == "held"
    last = next(each for each in reversed(run.history.changes) if each.key == run.calls[0].key.encode())
    changes = [each for each in run.history.changes if each is not last]
    assert verdict(Run.of(run.scenario, 1, attrs.evolve(run.history, changes=changes)), "agree") == "violated"


def test_a_client_without_its_cache_loads_instead_of_failing():
    run = played(f"duration = 4\ntimeout = 0.5\nload = {{ keys = 2, rate = 5, mix = {{ cached = 1 }} }}\n{ALONE}")
    loads = {(row.phase.name, row.client): row.figures.database_loads for row in Result.of(run).rows}
    assert loads["during", "a"] > 5
    assert loads["during", "b"] == run.totals().failed_calls == 0


@pytest.mark.slow
def test_the_other_side_returns_a_result_that_was_invalidated():
    load = "load = { keys = 6, rate = 3, mix = { cached = 9, invalidate_tag = 1 } }"
    totals = played(f"duration = 16\n{load}\n{HALVES}").totals()
    assert totals.stale_reads == totals.invalidated_reads > 0


def test_a_holder_that_is_cut_off_for_longer_than_the_ttl_is_joined_by_another():
    scenario = (
        "duration = 4\ntimeout = 1\nload = { keys = 9, rate = 5, ttl = TTL, hold_time = 3, mix = { lock = 1 } }\n"
    )
    totals = played(scenario.replace("TTL", "1") + ALONE).totals()
    assert 0 < totals.locks_with_two_holders <= totals.expired_locks
    totals = played(scenario.replace("TTL", "30") + ALONE).totals()
    assert totals.locks_with_two_holders == totals.expired_locks == 0 < totals.failed_locks


def test_a_lock_that_is_granted_twice_is_counted_without_an_expiry(monkeypatch):
    held = Lease.held
    monkeypatch.setattr(Lease, "held", lambda lease, token, sent_s: held(lease, token or 1, sent_s))
    totals = played(PATTERNS).totals()
    assert totals.locks_with_two_holders > totals.expired_locks == 0


@pytest.mark.slow
@pytest.mark.parametrize(("level", "is_repeated"), [("one", True), ("quorum", False), ("strict_quorum", False)])
def test_both_sides_of_a_partition_pop_the_same_job_only_at_one(level, is_repeated):
    load = "load = { keys = 4, rate = 4, mix = { pop = 1 } }"
    run = played(f"duration = 7\ntimeout = 2\nwrite_level = '{level}'\n{load}\n{HALVES}")
    assert (run.totals().jobs_taken_twice > 0) == is_repeated
    assert verdict(run, "is lost") == "held"


def test_a_pop_whose_reply_is_lost_loses_its_job():
    cut = "fault = [{at = 0.5, duration = 2, kind = 'cut', sources = ['n1', 'n2', 'n3'], targets = ['a']}]"
    run = played(f"duration = 3\ntimeout = 1\nload = {{ keys = 2, rate = 5, mix = {{ pop = 1 }} }}\n{cut}")
    assert 0 < run.totals().lost_jobs <= run.totals().failed_pops
    assert verdict(run, "is lost") == "held"
    assert "add lost_jobs = 0" in Series(run.scenario, [Result.of(run)]).warnings[-1]


def test_a_pop_that_drops_a_job_violates_a_guarantee(monkeypatch):
    monkeypatch.setattr(List, "pop_left", lambda queue: next(iter(queue.pop_left_many(2)), None))
    run = played(PATTERNS)
    assert run.totals().lost_jobs > 0
    assert verdict(run, "is lost") == "violated"


def test_a_popped_job_that_is_back_in_its_queue_counts_as_taken_twice(healthy):
    pop = healthy.of_kind(Kind.POP)[0]
    remains = healthy.history.remains
    damaged = attrs.evolve(remains, queues={**remains.queues, pop.key: [pop.value, *remains.queues[pop.key]]})
    assert Run.of(healthy.scenario, 1, attrs.evolve(healthy.history, remains=damaged)).totals().jobs_taken_twice == 1


def test_a_refused_push_must_add_no_job(monkeypatch):
    send = Caller._send

    def refuse(caller, client, call):
        if call.kind is Kind.PUSH:
            send(caller, client, call)
        raise Overloaded("planted")

    monkeypatch.setattr(Caller, "_send", refuse)
    run = played(PATTERNS)
    for kind in run.scenario.load.mix:
        assert getattr(run.totals(), kind.failures) == len(run.of_kind(kind)) > 0
    assert verdict(run, "refused") == "violated"

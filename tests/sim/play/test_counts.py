"""Each count at zero and above it, and the verdicts that follow."""

import attrs
import pytest

from dynacache.errors import InvalidOption, Overloaded
from dynacache.types import Level
from sim.hosting.client import HostedClient
from sim.play.counts import Run, Totals
from sim.play.load import KEYS_AT_REST
from sim.play.report import text_of
from sim.play.timeline import timeline_table
from tests.sim.play.scenarios import CALM, SPLIT, played, read, verdict

STRICT = 'write_level = "strict_quorum"\nread_level = "strict_quorum"\n'


@pytest.fixture(scope="module")
def calm():
    return played(CALM)


@pytest.fixture(scope="module")
def split():
    return played(SPLIT, records=True)


def test_nothing_goes_wrong_without_faults(calm):
    assert calm.totals() == Totals(calls=40)
    assert calm.agreed_after_s() < 0.01
    assert verdict(calm, "is lost") == verdict(calm, "before any") == verdict(calm, "agree") == "held"
    assert verdict(calm, "refused") == verdict(calm, "through faults") == "not checked"


def test_a_partition_costs_fresh_reads_at_the_default_levels(split):
    totals = split.totals()
    assert min(totals.stale_reads, totals.hints, split.agreed_after_s()) > 0
    assert 0 < totals.hints_delivered + totals.hints_dropped <= totals.hints
    assert totals.concurrent_versions > totals.lost_to_concurrent > totals.lost_writes == 0
    assert verdict(split, "through faults") == "not covered"
    before, during = split.over_time("b", [0, 1])
    assert (before.calls, before.stale_reads, during.calls) == (5, 0, 30)
    assert before.latency_median_s < 0.01 < during.latency_max_s


def test_a_partition_costs_calls_at_strict_quorum():
    run = played(STRICT + SPLIT)
    assert run.totals().failed_calls > 0
    assert run.totals().hints > 0, "the coordinators keep these, without a fallback node"
    assert run.totals().stale_reads == run.totals().lost_writes == 0
    assert verdict(run, "through faults") == "held"


def test_only_the_last_write_of_a_side_can_lose_to_a_concurrent_one(split):
    assert 0 < len(split.hidden) == len({call.key for call in split.hidden})


def test_a_seed_repeats_its_run_whether_or_not_it_is_recorded(split):
    plain = played(SPLIT)
    assert plain.history.recording is None
    assert plain.history.trace == split.history.trace != played(SPLIT, 2).history.trace
    assert plain.history.changes == split.history.changes
    assert [repr(call) for call in plain.calls] == [repr(call) for call in split.calls]


def test_a_timeline_shows_siblings_with_their_vector_clock(split):
    text = text_of([timeline_table(split, min(call.key for call in split.hidden))], None)
    assert "FAULT 1" in text
    assert "(loses to a concurrent write)" in text
    assert any(", sibling v" in line and line.partition("{")[2].count(":") > 1 for line in text.splitlines())


def test_losing_every_node_loses_the_last_write_of_each_key():
    run = played(CALM + "[[fault]]\nat = 1.9\ncrash = ['n1', 'n2', 'n3']")
    assert {call.key for call in run.lost} == {"k1", "k2", "k3", *KEYS_AT_REST}
    assert (run.totals().lost_writes, run.totals().lost_at_rest, run.totals().calls) == (203, 200, 40)
    assert verdict(run, "is lost") == "not covered"


def test_a_planted_loss_is_a_lost_write_although_its_key_is_written_again(monkeypatch):
    store = HostedClient.set

    def drop_one(client, key, value, **options):
        return (key == "k1" and value.startswith(b"v2.")) or store(client, key, value, **options)

    monkeypatch.setattr(HostedClient, "set", drop_one)
    run = played(CALM)
    assert ("k1", 3) in run.versions.stored
    assert [(call.key, call.value) for call in run.lost] == [("k1", 2)]
    assert verdict(run, "is lost") == "violated"


def test_a_planted_refusal_of_an_applied_write_is_a_violation(monkeypatch):
    store = HostedClient.set

    def refuse(client, key, value, **options):
        store(client, key, value, **options)
        raise Overloaded("planted")

    monkeypatch.setattr(HostedClient, "set", refuse)
    assert verdict(played(CALM), "refused") == "violated"


def test_a_replica_that_stays_behind_is_a_violation(calm):
    changes = [each for each in calm.history.changes if each.node_id != "n3" or each.at_s < 0]
    run = Run.of(calm.scenario, 1, attrs.evolve(calm.history, changes=changes))
    assert (verdict(run, "agree"), run.agreed_after_s()) == ("violated", None)


def test_stale_reads_are_violations_where_a_guarantee_covers_them(split):
    strict = attrs.evolve(split.scenario, write_level=Level.STRICT_QUORUM, read_level=Level.STRICT_QUORUM)
    assert verdict(attrs.evolve(split, scenario=strict), "through faults") == "violated"
    healthy = attrs.evolve(split.scenario, events=())
    assert verdict(attrs.evolve(split, scenario=healthy), "before any") == "violated"


@pytest.mark.parametrize(
    ("settings", "faults", "expected"),
    [
        ("", "{at = 1, crash = 'n1'}", "held"),
        ("write_level = 'one'", "{at = 1, crash = 'n1'}", "not covered"),
        ("nodes = 6\nzones = 3", "{at = 1, unplug = 'z1'}", "held"),
        ("nodes = 6\nzones = 2", "{at = 1, unplug = 'z1'}", "not covered"),
        ("", "{at = 1, crash = 'n1', duration = 1}, {at = 3, crash = 'n2'}", "not covered"),
        ("clients.a.write_level = 'one'", "{at = 1, crash = 'n1'}", "not covered"),
        ("write_level = 'one'", "{at = 1, clock_wrong = 'n1', offset = '400ms'}", "held"),
        ("write_level = 'one'", "{at = 1, clock_wrong = 'n1', offset = '600ms'}", "not covered"),
        ("", "{at = 1, clock_wrong = ['n1', 'n2'], offset = '400ms'}", "held"),
        ("", "{at = 1, clock_wrong = 'n1', offset = 0.4}, {at = 2, clock_wrong = 'n2', offset = -0.4}", "not covered"),
        ("fsync = 'always'", "{at = 1, power = true}", "held"),
        ("fsync = 'everysec'", "{at = 1, power = true}", "not covered"),
    ],
)
def test_the_fault_model_decides_whether_writes_must_survive(calm, settings, faults, expected):
    scenario = read(f"{settings}\nfault = [{faults}]")
    assert verdict(attrs.evolve(calm, scenario=scenario), "is lost") == expected


def test_a_client_has_its_own_levels_and_zone():
    clients = "clients = { a = { zone = 'z1', write_level = 'one' }, b = { zone = 'z1' }, c = { write_level = 'one' } }"
    run = played(f"zones = 3\nzone_latency = '10ms'\n{clients}\nduration = 1\nload = {{ reads = 0 }}")
    median_s = {name: run.over_time(name, [0])[0].latency_median_s for name in "abc"}
    assert median_s["c"] < 0.01 < median_s["a"] < 0.03 < median_s["b"]


def test_a_fault_can_begin_as_another_ends_but_not_before():
    text = CALM + "[[fault]]\nat = 0.1\nduration = 0.2\npause = 'n1'\n[[fault]]\nduration = 0.1\npause = 'n1'\n"
    played(text + "at = 0.3")
    with pytest.raises(InvalidOption, match="line 7: pause would do nothing, because n1 is paused"):
        played(text + "at = 0.2")

"""Each check of the soak rejects a wrong history, and accepts the nearest one that the manual allows."""

import json
import sys
from types import SimpleNamespace

import pytest

from dynacache.cli.harness.network_lab import Lab
from dynacache.cli.harness.processes import ProcessGroup
from tests.soak import partial_faults, report, rolling_restart, spike, stalls, watch
from tests.soak.cluster import HOSTS, Cluster, SoakFailed, balancer_config
from tests.soak.faults import KINDS
from tests.soak.history import Call, Fault, Finding, History, Outcome, Timeline
from tests.soak.run import Soak
from tests.soak.workloads.counters import Counters
from tests.soak.workloads.leaderboards import Points, check_leaderboard
from tests.soak.workloads.queues import check_queue
from tests.soak.workloads.values import Written, check_value, serial_of, value_of

KEY = "{k}:new"
UNKNOWN = {"outcome": Outcome.UNKNOWN}
REFUSED = {"outcome": Outcome.REFUSED}
PAUSE = Fault("pause", "n0", 0, 100)
CUT = Fault("cut", "n0", 0, 100, ("one", "quorum"))
START = Fault("restart", "n0", 0, 100, ("one",))


def call(operation, at, argument=None, result=None, *, took=0.01, client="python", level="quorum", **others):
    return Call(client, operation, [KEY], argument, level, at, at + took, result=result, **others)


def verdict(check, calls, *faults):
    """The text of each violation, and "allowed" for each other finding."""
    return ["allowed" if each.allowed else each.text for each in check(calls, Timeline(faults, calls))]


def put(at, serial, ttl=None, **others):
    return call("set", at, Written(serial, 10, ttl), **others)


def get(at, serial, operation="get", level="one", **others):
    return call(operation, at, result=[serial], level=level, **others)


def values(calls, *faults, evicts=False):
    return verdict(lambda calls, timeline: check_value(KEY, calls, timeline, evicts), calls, *faults)


STALE = ["an overwritten, deleted or invalidated value was read"]
MISSING = ["an acknowledged value is missing"]


def test_only_an_intact_value_of_the_same_key_has_a_serial():
    value = value_of(KEY, 7, 100)
    assert serial_of(KEY, value) == 7
    for wrong in (value[:-1], value + b"x", value[:-1] + b"?", value_of("other", 7, 100), b"", "text", 7):
        assert values([put(1, 7), get(2, serial_of(KEY, wrong))]) == [
            "a value was read that no client wrote to this key"
        ]


def test_a_value_must_come_from_a_write_that_can_have_happened():
    assert values([get(1, 1), put(2, 1)]) == ["a value was read that no client wrote to this key"]
    assert values([put(1, 1, **REFUSED), get(2, 1)]) == ["the value of a refused write was read"]
    assert values([put(1, 1, **UNKNOWN), put(2, 2), get(50, 1)]) == []


@pytest.mark.parametrize("operation", ["get", "get_many", "get_in_transaction"])
@pytest.mark.parametrize(
    "later",
    [put(2, 2), call("delete", 2), call("invalidate", 2), call("invalidate_prefix", 2)],
    ids=lambda c: c.operation,
)
def test_a_replaced_value_is_not_read_after_a_pause(operation, later):
    assert values([put(1, 1), later, get(12, 1, operation)], PAUSE, evicts=True) == STALE
    assert values([put(1, 1), later, get(2.005, 1, operation)]) == []


@pytest.mark.parametrize(
    ("read", "faults", "expected"),
    [
        (get(2.1, 1), [], STALE),
        (get(2.1, 1, client="redis"), [], ["allowed"]),
        (get(8, 1, client="redis"), [], STALE),
        (get(8, 1, client="near"), [], ["allowed"]),
        (get(9, 1, client="near"), [], STALE),
        (get(2.1, 1), [PAUSE], ["allowed"]),
        (get(50, 1), [CUT], ["allowed"]),
        (get(101, 1), [CUT], STALE),
        (get(50, 1), [START], ["allowed"]),
        (get(50, 1, level="quorum"), [START], STALE),
        (get(50, 1, level="degraded"), [PAUSE], ["allowed"]),
        (get(50, 1, took=1), [], ["allowed"]),
        (get(2.1, 1, level="strict_quorum", took=1), [CUT], STALE),
    ],
)
def test_staleness_depends_on_level_and_faults(read, faults, expected):
    assert values([put(1, 1), put(2, 2), read], *faults) == expected


def test_a_write_that_was_retried_can_apply_until_its_fault_is_over():
    assert values([put(1, 1, took=2), put(50, 2), get(120, 1)], PAUSE) == []
    assert values([put(1, 1, took=2), put(110, 2), get(120, 1)], PAUSE) == STALE


def test_a_value_lasts_as_long_as_its_ttl():
    assert values([put(1, 1, ttl=8), get(8, 1), get(10, None)]) == []
    assert values([put(1, 1, ttl=8), get(10, 1)], CUT) == ["an expired value was read"]
    assert values([put(1, 1, ttl=8), get(8, None)]) == MISSING
    assert values([put(1, 1), put(2, 2, ttl=2), get(10, 1)]) == STALE


def test_a_miss_needs_a_cause():
    assert values([put(1, 1), get(2, None)]) == MISSING
    assert values([put(1, 1), get(2, None)], evicts=True) == []
    assert values([put(1, 1), call("delete", 2, **REFUSED), get(30, None)]) == MISSING
    assert values([call("delete", 1, **UNKNOWN), put(2, 1), get(30, None)]) == []
    assert values([call("invalidate", 1), put(2, 1), get(3, None)]) == MISSING


def add(at, total, **others):
    return call("increment", at, 1, total, **others)


def count(at, total):
    return call("count", at, result=total, level="strict_quorum")


def counter(calls, *faults, **options):
    return verdict(Counters("counter", 1, **options).check, calls, *faults)


LOST = ["acknowledged increments are missing"]
EXCESS = ["a sum exceeds the attempted increments"]


@pytest.mark.parametrize(("total", "expected"), [(1, LOST), (2, []), (3, []), (4, EXCESS)])
def test_a_counter_lies_between_acknowledged_and_attempted(total, expected):
    calls = [add(1, 1), add(2, None, **UNKNOWN), add(3, None, **REFUSED), add(4, 2), count(5, total), add(6, 3)]
    assert counter(calls, CUT) == expected


def test_increments_may_share_a_sum_only_with_two_coordinators():
    assert counter([add(1, 1), add(2, 1)]) == LOST
    assert counter([add(1, 1), add(2, 1)], CUT) == ["allowed"]
    assert counter([add(1, 1), add(20, 1)], CUT) == LOST


@pytest.mark.parametrize("kind", ["cut from peers", "broken link"])
def test_a_write_as_a_link_fails_may_be_missed_for_five_seconds_only(kind):
    fault = Fault(kind, "n0", 10, 30)
    for seen, is_allowed in ((15, True), (16, False)):
        read = call("count", seen, result=0, level="one")
        pops = [PUSH, call("pop", 10.1, result="a"), call("pop", seen, result="a")]
        assert counter([add(10.1, 1), add(seen, 1)], fault) == (["allowed"] if is_allowed else LOST)
        assert counter([add(10.1, 1), read], fault) == (["allowed"] if is_allowed else LOST)
        assert values([put(1, 1), put(10.1, 2), get(seen, 1)], fault) == (["allowed"] if is_allowed else STALE)
        assert queue(pops, fault) == (["allowed"] if is_allowed else TWICE)


def test_a_renewed_counter_outlasts_an_outage_unless_its_increments_paused():
    steady = [add(at, total) for total, at in enumerate(range(0, 40, 5), 1)]
    assert counter([*steady, count(40, 8)], CUT, ttl=10, renew=True) == []
    assert counter([*steady, count(40, 5)], CUT, ttl=10, renew=True) == LOST
    paused = [add(0, 1), add(5, 2), add(16, 1), add(20, 2), add(24, 3)]
    assert counter([*paused, count(28, 3)], CUT, ttl=10, renew=True) == []
    assert counter([*paused, count(28, 1)], CUT, ttl=10, renew=True) == LOST


def test_a_rate_limit_lasts_for_its_window():
    calls = [add(1, 1), add(2, 2)]
    assert counter([*calls, count(8, 2), count(9, 0)], ttl=8) == []
    assert counter([*calls, count(8, 0)], ttl=8) == LOST
    assert counter([*calls, count(11, 2)], ttl=8) == ["an expired counter was read"]


@pytest.mark.parametrize(
    ("ranking", "expected"),
    [
        ([("ada", 5), ("bob", 3)], []),
        ([("bob", 3), ("ada", 5)], ["a ranking is out of order, or repeats a member"]),
        ([("ada", 5), ("ada", 5), ("bob", 3)], ["a ranking is out of order, or repeats a member"]),
        ([("ada", 5), ("bob", 3), ("eve", 1)], ["a ranking has a member that no client added"]),
        ([("ada", 5)], LOST),
        ([("ada", 10), ("bob", 3)], EXCESS),
    ],
)
def test_a_leaderboard_has_the_added_scores_in_order(ranking, expected):
    calls = [call("add_score", 1, Points("ada", 5), 5), call("add_score", 2, Points("bob", 3), 3)]
    calls.append(call("ranking", 3, result=ranking))
    assert verdict(lambda calls, timeline: check_leaderboard(KEY, calls, timeline), calls) == expected


def queue(calls, *faults, queued=(), taken=()):
    final = [call("jobs", 200, KEY, list(queued)), call("jobs", 200, "{k}:taken", list(taken))]
    return verdict(lambda calls, timeline: check_queue(KEY, calls, timeline), calls + final, *faults)


PUSH = call("push", 1, "a")
TWICE = ["a job was delivered twice"]


def test_a_job_is_lost_only_to_a_pop_of_unknown_outcome():
    assert queue([PUSH], queued="a") == queue([PUSH, call("pop", 2, result="a")]) == []
    assert queue([PUSH, call("pop", 2, **REFUSED)]) == ["an acknowledged job was lost"]
    assert queue([PUSH, call("pop", 2, **UNKNOWN)]) == ["allowed"]
    assert queue([PUSH, call("push", 1, "b"), call("pop", 2, **UNKNOWN)]) == ["an acknowledged job was lost"] * 2
    assert queue([PUSH, call("move", 2, **UNKNOWN)]) == ["an acknowledged job was lost"]
    assert queue([PUSH, call("move", 2, **UNKNOWN)], taken="a") == []


def test_no_job_is_invented():
    invented = ["a job was never pushed, or its push was refused"]
    assert queue([call("pop", 2, result="a")]) == queue([call("push", 1, "a", **REFUSED)], queued="a") == invented
    assert queue([call("push", 1, "a", **UNKNOWN)], queued="a") == []
    assert queue([PUSH], queued="aa") == ["a job is queued twice"] * 2


@pytest.mark.parametrize("take", ["pop", "move"])
def test_a_job_is_delivered_twice_only_by_two_coordinators(take):
    first = call(take, 2, result="a")
    assert queue([PUSH, first, call(take, 3, result="a")]) == TWICE
    assert queue([PUSH, first, call(take, 3, result="a")], CUT) == ["allowed"]
    assert queue([PUSH, first, call(take, 30, result="a")], CUT) == TWICE
    assert queue([PUSH, first], CUT, queued="a") == ["a delivered job is still queued"]


def test_a_planned_restart_excuses_no_repeated_job_and_no_failed_call():
    planned = Fault("restart", "n0", 0, 100, is_graceful=True)
    assert queue([PUSH, call("pop", 2, result="a"), call("pop", 3, result="a")], planned) == TWICE
    for failure in (REFUSED, UNKNOWN):
        calls = [call("pop", 102, **failure)]
        assert verdict(report.failures_in_restarts, calls, planned) == ["a call failed in a planned restart"]
        assert verdict(report.failures_in_restarts, calls, planned, Fault("kill", "n1", 101)) == []


def test_a_finished_job_returns_only_through_an_interrupted_move():
    done = [PUSH, call("move", 3, result="a"), call("remove", 4, "a")]
    assert queue(done, taken="a") == ["a finished job is still listed as taken"]
    assert queue([*done, call("move", 2, **UNKNOWN)], taken="a") == ["allowed"]
    assert queue([*done, call("move", -60, **UNKNOWN)], taken="a") == ["a finished job is still listed as taken"]


def test_a_slow_call_relaxes_the_checks_of_other_keys_only_while_it_lasts():
    calls = [put(1, 1), put(2, 2), get(3, 1)]
    assert values([*calls, get(0, None, took=0.5)]) == ["allowed"]
    for began, ended, is_calm in [(2.2, 2.7, True), (2.7, 3.2, False), (1.5, 2.7, False), (0, 2, True)]:
        other = Call("python", "get", ["other"], began=began, ended=ended)
        assert Timeline([], [other]).is_calm(calls[-1]) == is_calm


def test_a_drain_excuses_no_stale_read():
    assert values([put(1, 1), put(2, 2), get(3, 1)], Fault("drain", "n0", 0, 100, is_calm=True)) == STALE


def test_a_stall_excuses_no_lost_job_unless_the_pop_was_awaited():
    assert stalls.pop_problem("UNCERTAIN", 1.9, [b"job"]) == "a pop was given up while it could still run"
    assert stalls.pop_problem("TRYAGAIN", 3, []) == "a job was lost"
    assert stalls.pop_problem(b"job", 1.9, [b"job"]) == "a delivered job stayed queued"
    for pop in [(b"job", 1.9, []), ("TRYAGAIN", 1.9, [b"job"]), ("UNCERTAIN", 3, [])]:
        assert stalls.pop_problem(*pop) is None


def test_a_prompt_race_has_one_winner():
    assert stalls.race_problem([b"OK", b"OK"], 0.3) == "a lock had two winners"
    assert stalls.race_problem([None, None], 0.3) == "a free lock had no winner"
    assert stalls.race_problem([b"OK", None], 0.3) is stalls.race_problem([b"OK", b"OK"], 1.5) is None


def test_a_broken_link_excuses_no_repeated_result_of_prompt_calls():
    assert partial_faults.is_repeated([1, 2, 2, None])
    assert not partial_faults.is_repeated([1, 2, 3])
    assert not partial_faults.is_repeated([1, 2, None, 2, None])


def test_a_slow_disk_may_not_hold_reads_again_and_again():
    assert partial_faults.were_held([3.1, 0.01, 3.9])
    assert not partial_faults.were_held([0.01, 3.1, 0.5, 0.01])


def test_a_spike_applies_acknowledged_writes_and_no_refused_ones():
    probes = {"done": Outcome.ACKNOWLEDGED, "busy": Outcome.REFUSED, "late": Outcome.UNKNOWN}
    assert spike.probe_problem(probes, {"done"}) is None
    assert spike.probe_problem(probes, {"done", "late"}) is None
    assert "but applied" in spike.probe_problem(probes, {"done", "busy"})
    assert "but lost" in spike.probe_problem(probes, {"late"})
    assert "no write" in spike.probe_problem({"late": Outcome.UNKNOWN}, {})


def test_service_has_returned_only_when_nearly_all_writes_succeed():
    assert spike.is_normal([Outcome.ACKNOWLEDGED] * 19 + [Outcome.REFUSED])
    assert not spike.is_normal([Outcome.ACKNOWLEDGED] * 18 + [Outcome.REFUSED, Outcome.UNKNOWN])
    assert not spike.is_normal([])


def test_a_rolling_restart_keeps_each_acknowledged_update_once():
    updates = rolling_restart.Updates(sent=[1, 2, 4], acknowledged=[1, 4])
    right = [rolling_restart.updates_in(5), rolling_restart.updates_in(7), [1, 4, 2]]
    wrong = [rolling_restart.updates_in(4), rolling_restart.updates_in(13), [], [1, 4, 4]]
    assert not any(map(updates.problem, right))
    assert all(map(updates.problem, wrong))


def faults_within(seconds, seed):
    """Return the kinds that a run applies if each takes 30 s."""
    applied = []
    soak = Soak(SimpleNamespace(endpoint=None, watchers=[]), seed, print)
    soak.history = SimpleNamespace(now=lambda: 30 * len(applied))
    soak._inject = lambda kind, machine: applied.append(kind.name)
    soak._take_break = lambda: applied.append("drain")
    soak._inject_faults(seconds)
    return applied


@pytest.mark.parametrize("seed", range(3))
def test_a_run_keeps_to_its_duration_and_a_long_one_has_every_fault(seed):
    assert sorted(faults_within(0, seed)) == ["broken link", "slow disk", "spike"]
    assert 8 <= len(faults_within(300, seed)) <= 11
    assert set(faults_within(1000, seed)) == {"drain", *(kind.name for kind in KINDS)}


def test_an_unexpected_error_is_a_violation():
    calls = [call("get", 1, outcome=outcome) for outcome in Outcome]
    assert [(each.call.outcome, each.allowed) for each in report.unexpected_errors(calls)] == [
        (Outcome.UNEXPECTED, False)
    ]


def test_a_violation_is_shown_with_the_history_of_its_key():
    other = Call("python", "get", ["other"])
    history = History([put(1, 1), other, get(2, None)], [PAUSE])
    findings = [Finding("fine", "other", other, allowed=True), Finding("wrong", KEY, history.calls[2])]
    title, *lines = report.violations(history, findings)
    assert title.startswith("VIOLATION: wrong")
    assert lines == [f"  {PAUSE}", f"  {history.calls[0]}", f">>{history.calls[2]}"]


@pytest.mark.parametrize(
    ("line", "is_problem"),
    [
        (json.dumps({"event": "message.failed", "level": "error"}), True),
        (json.dumps({"event": "memory.floor", "level": "error"}), True),
        (json.dumps({"event": "hint.lost", "level": "warning"}), True),
        (json.dumps({"event": "anything", "level": "warning", "traceback": ""}), True),
        ("Traceback (most recent call last):", True),
        ("Exception ignored in: <generator>", True),
        (json.dumps({"event": "alert.raised", "level": "error"}), False),
        (json.dumps({"event": "peer.unreachable", "level": "warning", "reason": "OSError"}), False),
    ],
)
def test_exceptions_and_errors_in_a_log_are_problems(line, is_problem):
    assert (watch.log_problem(line) is not None) == is_problem


def test_the_balancer_has_the_shipped_options_for_every_protocol():
    config = balancer_config({"n0": "192.0.2.1"})
    assert config.count("option httpchk GET /readyz") == config.count("server n0-w1 192.0.2.1:") == 4
    assert "check-ssl" not in config


def logs(event):
    return f"print(json.dumps(dict(event={event!r}, level='info', pid=os.getpid())), flush=True)"


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize(
    ("program", "problem"),
    [
        ("sys.exit(3)", "n0 exited with 3"),
        ("print('Traceback', flush=True)", "n0 printed Traceback"),
        (logs("worker.ended"), "n0 logged .*worker.ended"),
        (f"{logs('worker.started')}; b'x' * {watch.MEMORY_LIMIT_BYTES // 2}", "n0 had a worker that used .* --memory"),
    ],
    ids=["exit", "exception", "worker exit", "memory"],
)
def test_a_process_that_misbehaves_ends_the_run(program, problem):
    with ProcessGroup() as group:
        cluster = Cluster(Lab("unused", HOSTS), group)
        child = group.start("n0", [sys.executable, "-c", f"import json, os, sys, time; {program}; time.sleep(600)"])
        cluster.machines["n0"] = watch.Processes(child, is_current=True)
        with pytest.raises(SoakFailed, match=problem):
            cluster.wait_until(lambda: False, "the problem is seen", 60)


def test_the_report_names_the_client_of_each_old_read():
    reads = [get(3, 1, client=client) for client in ("redis", "http", "redis")]
    findings = [Finding("an old value was read", KEY, read, allowed=True) for read in reads]
    lines = report.allowed_lines(findings, Timeline([CUT], reads))
    assert list(lines) == ["  3 × an old value was read (cut): 2 redis, 1 http"]

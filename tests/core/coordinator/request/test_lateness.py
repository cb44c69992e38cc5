"""A write runs only while its caller waits for it."""

import pytest

from dynacache.common.wire.deadlines import with_margin_ms, without_margin_ms
from dynacache.common.wire.messages import BATCH, DONE, ERROR, INCREMENT, PING, SET, STAMP
from dynacache.common.wire.requests import REQUESTS, build
from dynacache.core.coordinator.request.lateness import TOO_LATE
from dynacache.errors import NotReady, Overloaded
from dynacache.types import Level
from tests.fake_cluster import CLIENT, FakeCluster

KEY = b"key"
UPDATES = {
    "no timeout": [INCREMENT, KEY, 1],
    "own timeout": [INCREMENT, KEY, 1, 0, 1_500],
    "batch": [BATCH, [[INCREMENT, KEY, 1]]],
}


def last_reply(cluster):
    (reply,) = cluster.replies[cluster.next_rid - 1]
    return reply


def count(cluster):
    return cluster.ask(cluster.owners(KEY)[1], [INCREMENT, KEY, 0, Level.ALL], 1).value


def with_paused_coordinator():
    cluster = FakeCluster(4)
    first = cluster.owners(KEY)[0]
    (outsider,) = set(cluster.nodes) - set(cluster.owners(KEY))
    cluster.paused.add(first)
    return cluster, first, outsider


@pytest.mark.parametrize("wait_ms", [1, 100, 1_000, 3_000, 5_000, 60_000])
def test_a_forwarder_waits_as_long_as_the_caller(wait_ms):
    assert with_margin_ms(without_margin_ms(wait_ms)) == wait_ms


@pytest.mark.parametrize(
    ("update", "stall_s", "succeeds"),
    [
        ("no timeout", 1.9, True),
        ("no timeout", 2.4, True),
        ("no timeout", 3.2, False),
        ("own timeout", 1.4, True),
        ("own timeout", 1.8, False),
        ("own timeout", 2.4, False),
        ("batch", 2.4, True),
        ("batch", 3.2, False),
    ],
)
def test_a_forwarded_update_runs_only_if_its_caller_gets_the_result(update, stall_s, succeeds):
    cluster, _, outsider = with_paused_coordinator()
    cluster.ask(outsider, list(UPDATES[update]), stall_s)
    cluster.paused.clear()
    cluster.run(1)
    assert (last_reply(cluster)[0] != ERROR) == succeeds
    assert count(cluster) == int(succeeds)


def send_delayed(cluster, name, age_ms, message):
    stamp = [STAMP, 0, int(cluster.now_s * 1000) - age_ms]
    cluster._turn(name, [(CLIENT, [stamp, message])], [])


WRITES = {row.name: row for row in REQUESTS.values() if row.writes}
WITHOUT_TIMEOUT = {"publish", "command"}


def is_refused_as_late(row, age_ms, **fields):
    cluster = FakeCluster(1)
    required = {name: KEY for name, default in row.fields.items() if default is ...}
    kind, _, *values = build(row.kind, **required, **fields)
    send_delayed(cluster, "n1", age_ms, [kind, 99, *values])
    return cluster.replies.get(99) == [[ERROR, 99, NotReady.code, TOO_LATE]]


@pytest.mark.parametrize("name", sorted(WRITES.keys() - WITHOUT_TIMEOUT))
def test_every_write_is_late_after_its_timeout(name):
    assert is_refused_as_late(WRITES[name], 1_100, timeout_ms=1_000)
    assert not is_refused_as_late(WRITES[name], 900, timeout_ms=1_000)


@pytest.mark.parametrize("name", sorted(WITHOUT_TIMEOUT))
def test_a_write_without_a_timeout_is_late_at_the_maximum_age(name):
    assert "timeout_ms" not in WRITES[name].fields
    assert is_refused_as_late(WRITES[name], 5_100)
    assert not is_refused_as_late(WRITES[name], 4_900)


def test_the_delays_before_and_after_forwarding_add_up():
    cluster, _, outsider = with_paused_coordinator()
    send_delayed(cluster, outsider, 1_500, [INCREMENT, 99, KEY, 1, 0, 2_000])
    cluster.run(1.5)
    cluster.paused.clear()
    cluster.run(1)
    assert count(cluster) == 0


def test_the_delays_on_the_way_and_in_a_queue_add_up():
    cluster = FakeCluster(1)
    with cluster.nodes["n1"].forwarder.key_order.key_locks.paused():
        send_delayed(cluster, "n1", 1_500, [INCREMENT, 99, KEY, 1, 0, 2_000])
        cluster.run(0.7)
    cluster.ask("n1", [PING])
    assert cluster.replies[99][0][:3] == [ERROR, 99, Overloaded.code]


@pytest.mark.parametrize("event", ["declared dead", "disconnected"])
def test_a_set_is_repeated_if_its_node_is_given_up_before_it_counts_as_silent(event):
    cluster, first, outsider = with_paused_coordinator()
    cluster.ask(outsider, [SET, KEY, 1, b"value"], 0.5)
    if event == "declared dead":
        cluster.nodes[outsider].links.set_down(first, True)
    else:
        cluster.cut_link(outsider, first)
    cluster.run(2.4)
    assert last_reply(cluster)[0] == DONE


def test_a_withheld_update_survives_the_loss_of_the_connection():
    cluster, first, outsider = with_paused_coordinator()
    cluster.ask(outsider, [PING, [first]], 0.6)
    assert cluster.ask(outsider, [INCREMENT, KEY, 1], 0.1) is None
    cluster.kill(first)
    cluster.run(1)
    assert last_reply(cluster).value == 1


@pytest.mark.parametrize("is_asked", [True, False])
def test_a_quiet_coordinator_of_forwarded_requests_counts_as_stalled_only_once_it_is_silent(is_asked):
    cluster, first, outsider = with_paused_coordinator()
    forwarder = cluster.nodes[outsider].forwarder
    cluster.ask(outsider, [INCREMENT, KEY, 1] if is_asked else [PING, [first]], 0.6)
    assert forwarder.has_stalled_peer() != is_asked
    cluster.run(0.7)
    assert forwarder.has_stalled_peer()


def stall_during_read(cluster, name, messages, stall_s):
    """Let a node begin its reads, and take their answers after a pause."""
    cluster._turn(name, [(CLIENT, messages)], [])
    cluster.paused.add(name)
    cluster.run(stall_s)
    cluster.paused.clear()
    cluster.run(2)


def stamp_of(cluster, age_ms):
    return [STAMP, 0, int(cluster.now_s * 1000) - age_ms]


@pytest.mark.parametrize("form", ["single", "combined", "batch", "level one"])
@pytest.mark.parametrize(
    ("timeout_ms", "age_ms", "stall_s", "runs"),
    [(1_500, 800, 0.9, False), (1_500, 800, 0.4, True), (400, 200, 0.3, False), (400, 0, 0.3, True)],
)
def test_the_delays_on_the_way_and_in_a_read_add_up(form, timeout_ms, age_ms, stall_s, runs):
    writes = {
        "single": [[INCREMENT, 99, KEY, 2, 0, timeout_ms]],
        "combined": [[INCREMENT, rid, KEY, 1, 0, timeout_ms] for rid in (98, 99)],
        "batch": [[BATCH, 99, [[INCREMENT, KEY, 2]], 0, timeout_ms]],
        "level one": [[INCREMENT, 99, KEY, 2, int(Level.ONE), timeout_ms]],
    }
    cluster = FakeCluster(3)
    stall_during_read(cluster, cluster.owners(KEY)[0], [stamp_of(cluster, age_ms), *writes[form]], stall_s)
    assert (cluster.replies[99][0][0] != ERROR) == runs
    assert count(cluster) == 2 * runs


def test_an_old_write_does_not_make_a_new_one_late():
    cluster = FakeCluster(3)
    old = [stamp_of(cluster, 1_400), [INCREMENT, 98, KEY, 1, 0, 1_500]]
    new = [stamp_of(cluster, 0), [INCREMENT, 99, KEY, 10, 0, 1_500]]
    stall_during_read(cluster, cluster.owners(KEY)[0], old + new, 0.3)
    assert count(cluster) == 10


def test_a_write_that_can_do_without_its_read_goes_ahead_before_its_deadline():
    cluster = FakeCluster(3)
    first, *others = cluster.owners(KEY)
    cluster.paused.update(others)
    send_delayed(cluster, first, 300, [INCREMENT, 99, KEY, 1, int(Level.ONE), 800])
    cluster.run(0.5)
    assert cluster.replies[99][0].value == 1


def test_a_set_is_not_repeated_after_its_deadline_when_a_link_closes():
    cluster, first, outsider = with_paused_coordinator()
    kind, _, *fields = build(SET, key=KEY, payload_flags=1, payload=b"7", timeout_ms=300, operation_id=b"id")
    cluster.ask(outsider, [kind, *fields], 0.4)
    cluster.kill(first)
    cluster.run(1)
    assert last_reply(cluster)[0] == ERROR
    assert cluster.ask(outsider, [INCREMENT, KEY, 0], 1).value == 0

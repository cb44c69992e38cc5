"""A write that a network partition interrupts never overrides a TTL change that was acknowledged later."""

import pytest

from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.wire.messages import ERROR, FLAG_APPEND, FLAG_METADATA, GET, MISS, VALUE
from dynacache.common.wire.metadata import META_EXPIRE_MS
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.core.coordinator.ttl_requests import KEY, KINDS, append, has_old_content, increment, total, touch
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

FIRST_MS, SHORT_MS, LONGER_MS, LONGEST_MS = 2_000, 1_000, 30_000, 600_000


def cut_off_during(kind, write, first_ms=FIRST_MS):
    """Return a cluster whose first owner is isolated with a write that it alone has applied, and the owners."""
    cluster = FakeCluster(3)
    owners = first, *others = cluster.owners(KEY)
    cluster.ask(first, KINDS[kind][0](first_ms), 0.02)
    cluster.ask(first, touch(first_ms + 1 if first_ms else 0), 0.02)  # so that the write needs no further quorum
    before = cluster.record(first, KEY)
    if write == append():  # at `quorum`, its coordinator stores it last
        write = set_message(KEY, b"+", level=Level.ONE, flags=FLAG_APPEND)
    cluster.ask(first, write, 0.0)
    for _ in range(100):
        if not packed.same(cluster.record(first, KEY), before):
            break
        cluster.run(0.0005)
    for other in others:
        cluster.cut_link(first, other)
    cluster.run(0.05)
    assert not packed.same(cluster.record(first, KEY), cluster.record(others[0], KEY))
    return cluster, owners


def change(cluster, name, request):
    """Return the expiry that an acknowledged change has set."""
    assert cluster.ask(name, request, 0.02)[0] != ERROR
    return expiry(cluster, name)


def expiry(cluster, name):
    return cluster.ask(name, [GET, KEY, Level.QUORUM, 0, FLAG_METADATA], 0.02).metadata[META_EXPIRE_MS]


def heal(cluster):
    cluster.heal()
    cluster.run(0.3)
    cluster.ask("n1", [GET, KEY, Level.ALL, 0, FLAG_METADATA], 0.05)


def cases(interrupted_ms, later_ms):
    """Return each type with each way of making both changes. An interrupted TTL of 0 stands for none."""
    for kind, (_, write) in KINDS.items():
        for first_ms in interrupted_ms:
            for first in (write,) if not first_ms else (touch,) if write is append else (touch, write):
                for last in (touch,) if write is append else (touch, write):
                    for last_ms in later_ms:
                        name = f"{kind}, {first.__name__} {first_ms}, {last.__name__} {last_ms}"
                        yield pytest.param(kind, first(first_ms), last(last_ms), id=name)


@pytest.mark.slow
@pytest.mark.parametrize("outage_s", [0.0, 4.0])
@pytest.mark.parametrize(("kind", "write", "later"), list(cases([0, SHORT_MS, LONGEST_MS], [LONGER_MS])))
def test_a_longer_ttl_holds(kind, write, later, outage_s):
    cluster, owners = cut_off_during(kind, list(write))
    expire_ms = change(cluster, owners[1], list(later))
    cluster.run(outage_s)
    heal(cluster)
    if write == append() and outage_s:  # the value that it made has expired, and the one before it is outdated
        assert [cluster.ask(name, [GET, KEY, Level.QUORUM])[0] for name in owners] == [MISS] * 3
    else:
        assert [has_old_content(cluster, name, kind) for name in owners] == [True] * 3
        assert [expiry(cluster, name) for name in owners] == [expire_ms] * 3


@pytest.mark.slow
@pytest.mark.parametrize("healing", ["before it expires", "after it expires", "after a read"])
@pytest.mark.parametrize(("kind", "write", "later"), list(cases([0, LONGEST_MS, NEVER_MS], [SHORT_MS])))
def test_a_shorter_ttl_holds(kind, write, later, healing):
    cluster, owners = cut_off_during(kind, list(write), LONGER_MS)
    change(cluster, owners[1], list(later))
    if healing != "before it expires":
        cluster.run(2.5)
    if healing == "after a read":
        assert not has_old_content(cluster, owners[1], kind)
    heal(cluster)
    cluster.run(1.0)
    assert [cluster.ask(name, [GET, KEY, Level.QUORUM, 0, FLAG_METADATA], 0.02)[0] for name in owners] == [MISS] * 3


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("outage_s", [0.0, 4.0])
def test_persist_holds_although_it_found_no_ttl(kind, outage_s):
    cluster, owners = cut_off_during(kind, touch(SHORT_MS), 0)
    assert change(cluster, owners[1], touch(NEVER_MS)) == 0
    cluster.run(outage_s)
    heal(cluster)
    cluster.run(1.0)
    assert [has_old_content(cluster, name, kind) for name in owners] == [True] * 3


@pytest.mark.parametrize("kind", ["counter", "number"])
def test_a_counter_that_each_increment_renews_outlasts_a_long_outage(kind):
    cluster, owners = cut_off_during(kind, increment(FIRST_MS))
    for _ in range(10):
        assert cluster.ask(owners[1], increment(FIRST_MS), 0.6)[0] != ERROR
    heal(cluster)
    assert {total(cluster.ask(name, [GET, KEY, Level.QUORUM], 0.02)) for name in owners} in ({1010}, {1011})


def test_a_counter_that_an_interrupted_extension_revives_has_all_its_increments():
    cluster, owners = cut_off_during("counter", touch(LONGEST_MS))
    cluster.ask(owners[1], increment(delta=5), 4.0)
    heal(cluster)
    assert [total(cluster.ask(name, [GET, KEY, Level.QUORUM], 0.02)) for name in owners] == [1005] * 3


@pytest.mark.parametrize("kind", ["counter", "set"])
def test_an_interrupted_shortening_spares_what_was_written_after_its_expiry_time(kind):
    cluster, owners = cut_off_during(kind, touch(SHORT_MS), LONGER_MS)
    cluster.run(2.5)
    cluster.ask(owners[1], KINDS[kind][1]())
    heal(cluster)
    assert cluster.ask(owners[0], [GET, KEY, Level.QUORUM, 0, FLAG_METADATA])[0] == VALUE

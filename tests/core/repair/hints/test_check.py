"""A hint is not replayed if the owners may have evicted a newer version."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, READ
from dynacache.core.storage.changes import Cause
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"price"


class Case:
    """An owner has the value "old" and is away. A fallback node has a hint for it with the value "first"."""

    def __init__(self, hinted=None):
        self.cluster = cluster = FakeCluster(4, repair=False)
        *self.others, self.target = owners = cluster.owners(KEY)
        (self.fallback,) = cluster.nodes.keys() - set(owners)
        self.partition = cluster.partition(KEY)
        self.write(b"old")
        for name in cluster.nodes.keys() - {self.target}:
            cluster.cut_link(name, self.target)
        cluster.ask(self.others[0], hinted or set_message(KEY, b"first"))
        assert self.pending() == {self.target: 1}

    def write(self, value, level=Level.QUORUM):
        assert self.cluster.ask(self.others[0], set_message(KEY, value, level=level))[0] == DONE

    def overwrite_unseen(self):
        """Only the other owners get the value "second", and keep no hint."""
        self.write(b"second", Level.STRICT_QUORUM)
        self.cluster.nodes[self.others[0]].hints.remove(self.target, KEY)

    def evict(self, name):
        assert self.cluster.nodes[name].engine.evictor.evict_one()

    def forget(self, name):
        engine = self.cluster.nodes[name].engine
        engine.absence.inherit_watermark(self.partition, packed.time_of(engine.peek(self.partition, KEY)) + 1)
        engine.store.remove(self.partition, KEY, Cause.EVICT)

    def replay(self):
        self.cluster.heal()
        self.cluster.seen.clear()
        self.cluster.run(5.5)

    def pending(self):
        return self.cluster.nodes[self.fallback].hints.counts()

    def value(self):
        record = self.cluster.record(self.target, KEY)
        return record and next(each for each in (b"old", b"first", b"second", b"") if record.endswith(each))

    def was_checked(self):
        return any(message[0] == READ for *_, message in self.cluster.seen)


@pytest.mark.parametrize("lose", [Case.evict, Case.forget])
def test_a_hint_whose_successor_is_gone_is_dropped_and_its_target_evicts_the_older_value(lose):
    case = Case()
    case.overwrite_unseen()
    for name in case.others:
        lose(case, name)
    case.replay()
    assert case.value() is None
    assert case.pending() == {}
    assert case.cluster.nodes[case.fallback].counters.hints_superseded == 1


def test_a_hint_that_the_owners_have_evicted_themselves_is_delivered():
    case = Case()
    for name in case.others:
        case.evict(name)
    case.replay()
    assert case.value() == b"first"


def test_one_forgetful_owner_does_not_outvote_the_others_and_the_check_is_no_use_of_the_key():
    case = Case()
    case.forget(case.others[0])
    holder = case.cluster.nodes[case.others[1]].engine
    hits = holder.hits
    case.replay()
    assert case.value() == b"first"
    assert case.was_checked()
    assert holder.hits == hits


def test_a_tombstone_is_always_delivered():
    case = Case([DELETE, KEY])
    case.overwrite_unseen()
    for name in case.others:
        case.evict(name)
    case.replay()
    assert case.value() == b""
    assert not case.was_checked()


def test_a_hint_waits_for_owners_that_are_alive_but_do_not_answer():
    case = Case()
    case.overwrite_unseen()
    for name in case.others:
        case.evict(name)
    case.cluster.heal()
    case.cluster.run(4.8)
    for name in case.others:
        case.cluster.block(name, case.fallback)
    case.cluster.run(8.0)
    assert (case.value(), case.pending()) == (b"old", {case.target: 1})
    case.replay()
    assert (case.value(), case.pending()) == (None, {})


def test_a_hint_does_not_wait_for_dead_owners():
    case = Case()
    for name in case.others:
        case.cluster.kill(name)
    case.replay()
    assert case.value() == b"first"


def test_an_outdated_hint_is_not_offered_either():
    case = Case()
    case.overwrite_unseen()
    forgetful, empty = case.others
    case.evict(forgetful)
    case.cluster.nodes[empty].engine.store.remove(case.partition, KEY)
    case.cluster.stop(case.fallback, 5.0)
    case.cluster.run(2.0)
    assert case.fallback in case.cluster.stopped
    assert case.cluster.nodes[case.fallback].counters.hints_superseded == 1
    assert case.cluster.record(empty, KEY) is None

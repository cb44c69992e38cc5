import attrs
import msgpack
import pytest

from dynacache.common.versioning.kernel import EXPIRED, RAW, REGISTER, TOMBSTONE, Version
from dynacache.common.versioning.layout import decode, encode
from dynacache.types import Level
from sim.checkers.case import Case, value_of
from sim.checkers.exemptions import Exemption
from sim.checkers.i01_acknowledged import fates
from sim.recording.evidence import MachineEvent
from sim.recording.history import OperationKind, StoreCause
from tests.sim.story import KEY, Story


def test_one_case_for_one_evidence() -> None:
    evidence = Story().evidence()
    assert Case.of(evidence) is Case.of(evidence)
    assert Case.of(attrs.evolve(evidence)) is not Case.of(evidence)


def test_operations_find_their_versions() -> None:
    story = Story()
    written = story.set("a", b"1:", "b")
    deleted = story.delete("b", "a")
    case = Case.of(story.evidence())
    dots = case.ledger.dots(KEY)
    assert [mint.dot for mint in case.mints_of(written)] == [dots[0]]
    assert [mint.dot for mint in case.mints_of(deleted)] == [dots[1]]
    assert [operation.number for operation, _ in case.acknowledged()] == [0, 1]
    assert case.acknowledged(Level.STRICT_QUORUM) == []


def test_a_refused_condition_was_not_applied() -> None:
    story = Story()
    case = Case.of(story.evidence())
    refused = story.call(OperationKind.SET_IF_PRESENT, result=False, value=b"1:")
    assert not case.applied(refused)
    assert case.applied(attrs.evolve(refused, kind=OperationKind.GET_AND_SET))


def test_a_long_chain_is_accounted_for() -> None:
    story = Story()
    for number in range(1_500):
        story.mint("a", b"%d:" % number)
    case = Case.of(story.evidence())
    assert len(fates(case, KEY)) == 1_500
    story.drop("a", StoreCause.REMOVE)
    case = Case.of(story.evidence())
    assert not fates(case, KEY)


def test_values_are_what_a_reader_gets() -> None:
    def version(kind: int, flags: int, payload: bytes) -> Version:
        return Version(kind, flags, 1, 0, 1, payload)

    assert value_of(version(REGISTER, RAW, b"x")) == b"x"
    assert value_of(version(REGISTER, 0, msgpack.packb(b"x"))) == b"x"
    assert value_of(version(REGISTER, 0, msgpack.packb("text"))) is None
    assert value_of(version(REGISTER, 0, b"\xc1")) is None
    assert value_of(version(TOMBSTONE, EXPIRED, b"")) is None


@pytest.mark.parametrize(("has_restarted", "reason"), [(True, Exemption.LONG_ABSENCE), (False, None)])
def test_a_reaped_delete_is_unprotected_once_every_owner_is_stale_or_restarted(has_restarted, reason) -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.remove("a")
    story.merge("a", "b")
    story.note("c", "copy.stale")
    crash = MachineEvent(story.step(), story.now_s, "a", "crashed")
    story.drop("b", StoreCause.REAP)
    story.step()
    story.note("b", "copy.stale")
    story.merge("c", "b")
    case = Case.of(story.evidence(machines=(crash,) if has_restarted else ()))
    assert case.unprotected(KEY, case.ledger.dots(KEY)[-1]) is reason


@pytest.mark.parametrize(("stale", "reason"), [("abc", Exemption.LONG_ABSENCE), ("ac", None)])
def test_a_reaped_delete_is_unprotected_if_a_new_owner_had_only_stale_sources(stale, reason) -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.remove("a")
    story.merge("a", "b")
    for node_id in stale:
        story.note(node_id, "copy.stale")
    story.issuers["d"] = story.issuers["c"]  # it issues no version
    story.merge("c", "d")
    story.drop("b", StoreCause.REAP)
    case = Case.of(story.evidence(owners={KEY: ("a", "b", "d")}))
    assert case.unprotected(KEY, case.ledger.dots(KEY)[-1]) is reason


@pytest.mark.parametrize(("seconds", "reason"), [(1_000.0, Exemption.LONG_ABSENCE), (0.0, None)])
def test_an_owner_that_missed_a_delete_and_was_warming_throughout_counts_as_stale(seconds, reason) -> None:
    story = Story()
    story.set("a", b"1:", "b", "c")
    story.remove("a")
    story.merge("a", "b")
    crash = MachineEvent(story.step(), story.now_s, "a", "crashed")
    story.drop("b", StoreCause.REAP)
    story.step()
    story.note("b", "copy.stale")
    story.note("c", "memory.complete", seconds=seconds)
    story.merge("c", "b")
    case = Case.of(story.evidence(machines=(crash,)))
    assert case.unprotected(KEY, case.ledger.dots(KEY)[-1]) is reason


@pytest.mark.parametrize(("restarted", "reason"), [("ab", Exemption.MEMORY_LOST), ("a", None), ("ac", None)])
def test_a_touch_is_forgotten_when_a_quorum_loses_the_expiry_that_it_set(restarted, reason) -> None:
    story = Story()
    story.set("a", b"1:", "b", "c", ttl_ms=5_000)
    began = story.step()
    state = decode(story.events[-1].after)
    longer = {dot: attrs.evolve(version, expire_ms=version.expire_ms + 9_000) for dot, version in state.dots.items()}
    story.put("a", encode(attrs.evolve(state, dots=longer), 0))
    story.merge("a", "b")
    touch = story.call(OperationKind.TOUCH, begun=began)
    for node in restarted:
        story.restart(node)
    read = story.read(None)
    assert Case.of(story.evidence()).forgotten(touch, read) is reason

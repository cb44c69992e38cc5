"""An isolated node's operations on a collection remove what the other replicas hold only by a delete or a TTL."""

from collections.abc import Sequence

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import CALL, DELETE, DONE, RESULT
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
KEY = b"key"
SHORT_MS = 300
STEPS = ("add", "add for a moment", "empty", "delete", "wait", "others add")


class Story:
    """An isolated node, and a set that the others have written. ``kept`` must remain in it, and ``gone`` must not."""

    def __init__(self, place: int) -> None:
        self.cluster = FakeCluster(5)
        owners = self.cluster.owners(KEY)
        self.node = [*owners, *sorted(set(self.cluster.nodes) - set(owners))][place]
        self.other = owners[1]
        for name in set(self.cluster.nodes) - {self.node}:
            self.cluster.cut_link(self.node, name)
        self.cluster.run(1.0)
        self.kept: set[bytes] = set()
        self.gone: set[bytes] = set()
        self.written = 0
        self.has_short_ttl = False
        self.step("others add")

    def call(self, node: str, name: str, *given: object, level: int = Level.ONE, ttl_ms: int = 0) -> object:
        reply = self.cluster.ask(node, [CALL, KEY, NUMBERS[name], [*given], level, 100, ttl_ms], 0.15)
        return reply[2] if reply is not None and reply[0] == RESULT else None

    def step(self, step: str) -> None:
        """Carry one out, and take note of what follows from it."""
        self.written += 1
        member = b"%d" % self.written
        self.has_short_ttl = step == "add for a moment" or (self.has_short_ttl and step not in ("wait", "delete"))
        if self.has_short_ttl and step != "others add":  # the TTL applies to all older members, known or not
            self.kept = set()
        match step:
            case "add" | "add for a moment":
                ttl_ms = 0 if step == "add" else SHORT_MS
                assert self.call(self.node, "set.add", [member], ttl_ms=ttl_ms) == 1
            case "empty":  # a node without the key would need a quorum read
                shown = self.call(self.node, "set.members")
                if isinstance(shown, list) and shown and self.call(self.node, "set.remove", shown):
                    self.gone |= set(shown)
            case "delete":  # removes all older members, known or not
                assert self.cluster.ask(self.node, [DELETE, KEY, Level.ONE, 100], 0.15)[0] == DONE
                self.gone |= self.kept
                self.kept = set()
            case "wait":
                self.cluster.run(3 * SHORT_MS / 1000)
            case "others add":
                assert self.call(self.other, "set.add", [member], level=Level.QUORUM) == 1
                self.kept.add(member)

    def end(self) -> None:
        """Let what is short-lived end, and all nodes meet."""
        self.cluster.run(2.0)
        self.cluster.heal()
        self.cluster.run(40.0)
        for name in self.cluster.nodes:
            members = self.call(name, "set.members", level=Level.QUORUM)
            assert isinstance(members, list)
            assert self.kept <= set(members), "acknowledged at a quorum, and removed by a node that had not seen it"
            assert not self.gone & set(members), "removed, or deleted, and back"


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 3], ids=["owner", "fallback"])
@settings(max_examples=8)
@given(steps=st.lists(st.sampled_from(STEPS), min_size=2, max_size=6))
@example(steps=["add", "empty", "add"])
@example(steps=["add for a moment", "wait", "others add", "add"])
@example(steps=["delete", "others add", "add"])
def test_members_on_other_replicas_survive_local_operations(place: int, steps: Sequence[str]) -> None:
    story = Story(place)
    for step in steps:
        story.step(step)
    story.end()


@pytest.mark.slow
def test_a_later_shorter_ttl_applies_to_the_members_on_other_replicas() -> None:
    story = Story(0)
    story.gone |= story.kept
    story.step("add for a moment")
    story.end()


def test_emptying_and_refilling_a_key_does_not_grow_its_clock() -> None:
    cluster = FakeCluster(3)
    node = cluster.owners(KEY)[0]
    lengths = set()
    for turn in range(150):
        for name in ("set.add", "set.remove"):
            reply = cluster.ask(node, [CALL, KEY, NUMBERS[name], [[b"%d" % turn]], Level.QUORUM], 0.01)
            assert reply[0] == RESULT, reply
        if turn % 3 == 0:
            assert cluster.ask(node, [CALL, KEY, NUMBERS["set.add"], [[b"a"]], Level.QUORUM], 0.01)[0] == RESULT
            assert cluster.ask(node, [DELETE, KEY, Level.QUORUM], 0.01)[0] == DONE
        record = cluster.record(node, KEY)
        assert record is not None
        lengths.add(record[3])
    assert max(lengths) < 6

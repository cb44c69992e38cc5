"""State transfer under random restarts, network partitions, joins, leaves and writes.

Only owned partitions may be warming. Within a minute of healing, every replica must be complete, and each key that
reached a quorum must still be on one, with no other repair running.
"""

from random import Random

import pytest

from dynacache.common.placement.table import MemberState
from dynacache.config.transfer import TransferConfig
from tests.core.repair.transfer.world import World, fill, partition_at, record_of, table_of

NORMAL = MemberState.NORMAL
STEADY = dict.fromkeys("abcd", NORMAL)
AFTER = {
    MemberState.OUTSIDE: MemberState.JOINING,
    MemberState.JOINING: MemberState.SETTLING,
    MemberState.SETTLING: NORMAL,
    NORMAL: MemberState.LEAVING,
    MemberState.LEAVING: MemberState.RETIRING,
    MemberState.RETIRING: MemberState.LEFT,
}


class Schedule:
    """One random run over five nodes, of which the last joins and leaves."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        options = TransferConfig(page_bytes=4_096, pull_timeout_ms=300, hints_wait_s=5.0, patience_s=2.0)
        self.state = MemberState.OUTSIDE
        self.world = World(table_of({**STEADY, "e": self.state}, 16), settings=options, settle_s=0.2)
        self.keys = fill(self.world, 400, 100)

    def step(self) -> None:
        """Do one thing and let a moment pass."""
        self.random.choice((self.restart, self.cut, self.mend, self.write, self.turn, self.wait, self.lose_answers))()
        self.world.run(self.random.choice((0.001, 0.01, 0.1, 1.0)))
        for member in self.world.members.values():
            assert not member.store.warming - member.placement.owned_by(member.node_id)

    def restart(self) -> None:
        """Restart a node empty, but only if all are complete, so that at most one replica is lost at a time."""
        if self.is_whole():
            self.world.restart(self.random.choice(sorted(self.world.members)))

    def cut(self) -> None:
        """Disconnect a link."""
        self.world.cut_link(*self.random.sample(sorted(self.world.members), 2))

    def mend(self) -> None:
        """Heal all links."""
        self.world.cut.clear()

    def lose_answers(self) -> None:
        """The next answers are lost."""
        self.world.lose_answers = self.random.randrange(3)

    def write(self) -> None:
        """New keys reach a quorum in each set of their owners, and no more."""
        placement = self.world.members["a"].placement
        for _ in range(20):
            key = b"new %d" % self.random.randrange(1 << 30)
            record, partition = record_of(50), partition_at(self.world.members["a"], key)
            for owners in placement.write_sets(partition):
                for name in self.random.sample(sorted(owners), 2):
                    self.world.members[name].store.put(key, record)
            self.keys.append(key)

    def wait(self) -> None:
        """Nothing happens."""
        self.world.run(2.0)

    def turn(self) -> None:
        """Advance the fifth node's ring change."""
        following = AFTER.get(self.state)
        if following is None or not self.is_whole():
            return
        self.state = following
        self.world.set_table(table_of({**STEADY, "e": self.state}, 16))

    def is_whole(self) -> bool:
        """Return whether every replica is complete."""
        return not any(member.store.warming for member in self.world.members.values())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_all_replicas_become_complete_and_hold_their_keys(seed: int) -> None:
    schedule = Schedule(seed)
    for _ in range(60):
        schedule.step()
    world = schedule.world
    schedule.mend()
    world.lose_answers = 0
    world.run(60.0)
    assert schedule.is_whole()
    members = world.members
    assert not sum(int(str(each.core.statistics()["memory_lost"])) for each in members.values()), "one copy at a time"
    for key in schedule.keys:
        owners = members["a"].placement.owners(partition_at(members["a"], key))
        assert sum(members[name].store.get(key) is not None for name in owners) >= 2, key

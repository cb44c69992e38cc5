"""Planted bugs in the rules of ring changes: the fence, joint write sets, SETTLING, N-W+1 sources, and handoff.

The model in ``tests.sim.ring_model`` proves these rules, and the bugs here show that the product implements them. Each
scenario partitions single pairs of nodes at exact times, because gossip otherwise hides a violation within
milliseconds.
"""

from collections.abc import Callable
from itertools import islice
from typing import Any

from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberState
from dynacache.core.cluster.rebalance.change import RingChange
from dynacache.core.node.peer_messages import PeerMessages
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.core.repair.transfer import warming
from dynacache.core.repair.transfer.warming import Ending
from dynacache.core.repair.transfer.warming_plan import WarmingPlan
from sim.directed.script import Script
from sim.faults.draw import node_names
from sim.runner.run import Scenario
from tests.sim.planted.answers import WITHOUT_READ
from tests.sim.planted.bug import Bug, Patch

_JOINER = "j1"
_STRICT = 3
_STILL: dict[str, Any] = {
    "joiners": 1,
    "zones": 3,
    "exchange_interval_s": 60.0,
    "hint_settle_s": 40.0,
    "read_level": _STRICT,
    "write_level": _STRICT,
    "change_interval_s": 0.5,
}
"""Nothing but the change itself repairs anything."""


def _serve_all(original: Callable[..., Any]) -> Callable[..., Any]:
    def write(self: Any, connection: Any, peer: Any, message: Any, now: Any) -> None:
        self.replica.write(connection, message)

    return write


def _readers_alone(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, partition: (self.owners(partition),)


def _normal_at_once(original: Callable[..., None]) -> Callable[..., None]:
    def write(self: RingChange, own: Any, state: MemberState) -> None:
        original(self, own, MemberState.NORMAL if state is MemberState.SETTLING else state)

    return write


def _one_witness(original: Callable[..., int]) -> Callable[..., int]:
    return lambda replicas, owners: 1


def _as_if_by_quorum(original: Callable[..., None]) -> Callable[..., None]:
    return lambda self, partition, ending: original(self, partition, Ending.QUORUM)


def _drop_what_is_lost(original: Callable[..., None]) -> Callable[..., None]:
    def table_changed(self: AntiEntropy, before: Placement, after: Placement) -> None:
        original(self, before, after)
        for partition in self.context.departing:
            self.engine.replica.clear(partition)
        self.context.departing = BitMap()

    return table_changed


class _Joining:
    """A node joins during a partial network partition.

    The keys are new, because a strict read that finds a value first repairs a quorum of each owner set, which would
    hide the bug. The joiner shares its zone only with ``last``, so it replaces that owner and needs no other
    source. ``first`` and ``second`` remain owners. ``client0`` reaches ``first`` and ``last``, and ``client1`` the
    others.
    """

    def __init__(self, keys: int = 6) -> None:
        self.script = script = Script.of(**_STILL)
        self.last, self.first, self.second = node_names(script.options)
        candidates = (b"k%d" % number for number in range(200))
        moved = (key for key in candidates if script.owners_with(_JOINER, key)[3] == self.last)
        self.keys = list(islice((key for key in moved if script.owners(key)[0] == self.first), keys))
        script.hide(1.0, 20.0, 0, [self.second, _JOINER])
        script.hide(1.0, 20.0, 1, [self.first, self.last])
        script.fault(2.1, "join", node=_JOINER)

    def write(self, at_s: float, client: int) -> None:
        """Write every key once."""
        for step, key in enumerate(self.keys):
            self.script.set(at_s + step / 50, key=key, client=client, level=_STRICT)

    def read(self, at_s: float, client: int) -> None:
        """Read every key once."""
        for step, key in enumerate(self.keys):
            self.script.get(at_s + step / 20, key=key, client=client, level=_STRICT)


def _writer_behind() -> Scenario:
    """A coordinator learns late that an owner is leaving, and its write arrives there after the state transfer.

    The remaining owner receives everything but can no longer send, so the change stops in RETIRING.
    """
    script = Script.of(**(_STILL | {"joiners": 0, "nodes": 4}))
    leaver, writer, reader, gainer = node_names(script.options)  # the first and the last share a zone
    names = (b"k%d" % number for number in range(200))
    owners = ((key, script.owners(key)) for key in names)
    keys = list(islice((key for key, each in owners if leaver in each and each[0] == writer), 6))
    script.hide(1.0, 9.0, 0, [leaver, reader, gainer])
    script.hide(1.0, 9.0, 1, [leaver, writer, gainer])
    script.between(2.0, 9.0, [writer], [reader, gainer])
    script.cut(2.0, 4.8, [leaver], [writer])
    script.fault(2.1, "leave", node=leaver, down_s=5.0)
    script.between(2.0, 3.0, [gainer], [leaver])
    script.cut(2.6, 9.0, [reader], [leaver])
    for step, key in enumerate(keys):
        script.set(0.5 + step / 20, key=key, level=4)
        script.set(4.2 + step / 50, key=key, client=0, level=_STRICT)
        script.get(6.0 + step / 20, key=key, client=1, level=_STRICT)
    return script.scenario(10.0)


def _writer_apart() -> Scenario:
    """The two owners on one side accept writes. The joiner got its data earlier, and is read with the third."""
    story = _Joining()
    script, first, second, last = story.script, story.first, story.second, story.last
    script.between(2.0, 20.0, [first], [second, _JOINER])
    script.between(2.0, 11.5, [second], [_JOINER])
    script.between(11.5, 20.0, [last], [second, _JOINER])
    script.hide(1.0, 20.0, 0, [last])
    story.write(10.0, client=0)
    story.read(15.0, client=1)
    return script.scenario(21.0)


def _reader_behind() -> Scenario:
    """Reads go to two owners that have not seen the join finish, and writes to the joiner and the third."""
    story = _Joining()
    script, first, second, last = story.script, story.first, story.second, story.last
    script.between(2.0, 10.0, [_JOINER], [first, second])
    script.part(10.0, 20.0, [first, last])
    story.write(13.0, client=1)
    story.read(17.0, client=0)
    return script.scenario(21.0)


def _filled_from_one() -> Scenario:
    """One owner missed writes, and another is recovering from a memory loss. Strict reads ask these two."""
    script = Script.of(hint_settle_s=60.0, exchange_interval_s=60.0, young_ms=500)
    names = (b"k%d" % number for number in range(200))
    owners = next(each for each in map(script.owners, names) if each[2] < each[1])
    first, second, last = owners  # of two, the one with the lower name is asked for the lowest partitions
    keys = script.keys_of(owners, 8)
    script.between(1.0, 3.0, [first], [last])
    script.fault(2.9, "reset", first=first, second=last)  # messages in flight would still arrive
    script.between(1.0, 18.0, [second], [last])  # these two would repair each other
    for step, key in enumerate(keys):
        script.set(1.5 + step / 20, key=key, level=_STRICT)
        script.get(12.0 + step / 20, key=key, level=_STRICT)
    script.fault(4.0, "crash", node=first, down_s=0.5)
    script.between(11.5, 18.0, [first], [second])
    return script.scenario(20.0)


def _two_memories_lost() -> Scenario:
    """Both owners that have a write lose their memory, one right after the other."""
    script = Script.of(exchange_interval_s=60.0, hint_settle_s=40.0, hints_wait_s=2.0, transfer_patience_s=1.0)
    first, second, last = owners = script.owners()
    script.part(1.0, 3.0, [last])
    for step, key in enumerate(script.keys_of(owners, 4)):
        script.set(1.5 + step / 20, key=key, level=_STRICT)
    script.fault(2.7, "reset", first=first, second=last)
    script.fault(2.8, "crash", node=first, down_s=0.5)
    script.fault(2.9, "crash", node=second, down_s=0.5)
    return script.scenario(20.0)


def _removed_while_cut_off() -> Scenario:
    """The only owner that has some writes is unreachable for so long that the others remove it.

    There are many keys, because it may hand some off before it learns of its removal.
    """
    script = Script.of(nodes=4, replication_factor=1, auto_remove_after_s=5.0, change_interval_s=0.5)
    owners = script.owners()
    for step, key in enumerate(script.keys_of(owners, 40)):
        script.set(0.3 + step / 100, key=key)
    script.part(1.0, 40.0, list(owners))
    return script.scenario(45.0)


BUGS = (
    Bug(
        "what comes under another table is served", "I21",
        "a replica takes writes whatever member table their sender has: no fence",
        (Patch(PeerMessages, "_write", _serve_all), WITHOUT_READ), _writer_behind,
    ),
    Bug(
        "writes need one quorum alone", "I21",
        "a write during a change counts its answers among those who are read, and not in each set of owners",
        (Patch(Placement, "write_sets", _readers_alone),), _writer_apart,
    ),
    Bug(
        "no SETTLING", "I21",
        "a joiner that has received its data becomes NORMAL at once",
        (Patch(RingChange, "_write", _normal_at_once),), _reader_behind,
    ),
    Bug(
        "one source is enough", "I21",
        "a state transfer after a memory loss finishes with one complete owner, not N-W+1",
        (Patch(warming, "witnesses", _one_witness),), _filled_from_one,
    ),
    Bug(
        "lost memory is not told", "I1",
        "a state transfer from too few complete owners does not report the loss",
        (Patch(WarmingPlan, "_end", _as_if_by_quorum),), _two_memories_lost,
    ),
    Bug(
        "a removed node drops what it holds", "I1",
        "what a node owns no more is thrown away and not handed over",
        (Patch(AntiEntropy, "table_changed", _drop_what_is_lost),), _removed_while_cut_off,
    ),
)  # fmt: skip
"""Bugs in the rules of ring changes."""

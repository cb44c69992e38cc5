"""Planted bugs that break the linearizability of level ``strong`` and of strong namespaces (I6)."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.core.strong.acceptor import Acceptor
from dynacache.core.strong.configuration import Configuration
from dynacache.core.strong.proposer import Proposer
from dynacache.core.strong.reclamation import Reclamation
from dynacache.core.strong.reconfiguration import Reconfiguration
from dynacache.core.strong.state import State
from dynacache.types import Level
from sim.directed.script import Script
from sim.runner.run import Scenario
from sim.workload.consensus import operation
from sim.world.consensus import NAMESPACE
from tests.sim.planted.answers import WITHOUT_READ, skewed_sets
from tests.sim.planted.bug import Bug, Patch

_STRONG = Level.STRONG.value
_NODES = ["n1", "n2", "n3"]


def _draws_strong(scenario: Scenario) -> bool:
    return scenario.options.strong_per_s > 0


def _draws_consensus(scenario: Scenario) -> bool:
    return scenario.options.consensus_per_s > 0


@attrs.define
class _Story:
    """Three nodes and one strong key. Client 0 reaches only n1, which proposes; client 1 reaches only n2."""

    script: Script = attrs.field(factory=lambda: Script.of(consensus_per_s=0.01, consensus_lifetime_ms=8_000))

    def do(self, at_s: float, action: str, client: int = 0) -> None:
        script = self.script
        name = next(
            name for name in map(str, range(100)) if script.owners(qualify(NAMESPACE, name.encode()))[0] == "n1"
        )
        script.operations.append(operation(len(script.operations), at_s, client, action, name))

    def isolate(self, begin_s: float, end_s: float, node: str) -> None:
        """Cut a node off from its peers, and lose what it has sent them meanwhile."""
        self.script.part(begin_s, end_s, [node])
        self.script.disconnect(begin_s + 0.5, node)

    def restart(self, at_s: float, node: str) -> None:
        self.script.fault(at_s, "crash", node=node, down_s=0.5)

    def scenario(self) -> Scenario:
        length_s = self.script.scenario().options.duration_s
        self.script.hide(0.0, length_s, 0, ["n2", "n3"])
        self.script.hide(0.0, length_s, 1, ["n1", "n3"])
        return self.script.scenario()


def _minority_write() -> Scenario:
    """Only n1 accepts a write. It is read with n2, and then the key is read without n1."""
    story = _Story()
    story.do(2.5, "get", client=1)
    story.do(3.0, "set")
    story.isolate(4.0, 6.0, "n1")
    story.do(4.1, "get_and_set")
    story.isolate(5.0, 15.0, "n3")
    story.do(14.0, "get")
    story.isolate(15.0, 28.0, "n1")
    story.do(26.0, "get", client=1)
    return story.scenario()


def _late_answers(action: str) -> Scenario:
    """A write is accepted, but n1 hears of that only after it has given up on the round."""
    story = _Story()
    story.do(2.5, "get")  # gives the late write an even number: odd increments are sent as transactions
    story.do(3.0, action)
    story.script.cut(4.0, 5.5, ["n2", "n3"], ["n1"])
    story.do(4.1, action)
    story.do(9.0, "get")
    return story.scenario()


def _missed_by_n3(story: _Story, action: str, until_s: float) -> None:
    story.do(3.0, "set")
    story.isolate(4.0, until_s, "n3")
    story.do(5.0, action)


def _forgetful_majority() -> Scenario:
    """n3 misses a write and n2 forgets it. Then they are asked without n1."""
    story = _Story()
    _missed_by_n3(story, "set", 7.0)
    story.isolate(6.0, 22.0, "n1")
    story.restart(8.0, "n2")
    story.do(20.0, "get", client=1)
    return story.scenario()


def _slow_survivor() -> Scenario:
    """n2 misses a write and n1 forgets it. n3, the only one that has it, is slow during the reconfiguration."""
    story = _Story()
    story.do(3.0, "set")
    story.isolate(4.0, 6.0, "n2")
    story.do(5.0, "set")
    story.script.fault(13.0, "delay", node="n3", extra_s=0.1, duration_s=12.0)
    story.restart(14.0, "n1")
    story.do(23.0, "get", client=1)
    return story.scenario()


def _rolling_restart() -> Scenario:
    story = _Story()
    story.do(3.0, "set")
    for index, node in enumerate(_NODES):
        story.restart(4.0 + 6 * index, node)
    story.do(23.0, "get", client=1)
    return story.scenario()


def _missed_delete() -> Scenario:
    """n3 misses a delete and stays away until the key could be reclaimed."""
    story = _Story()
    _missed_by_n3(story, "delete", 18.0)
    story.isolate(18.0, 30.0, "n1")
    story.do(28.0, "get", client=1)
    return story.scenario()


def _without_accept(original: Any) -> Any:
    def accept(self: Proposer, configuration: Configuration, accepting: list[Any]) -> None:
        changing = []
        for queue, ballot, state in accepting:
            if all(each.is_read for each in queue.operations):
                self._complete(queue, self._apply(queue.operations, State.unpack(state)))
            else:
                changing.append((queue, ballot, state))
        original(self, configuration, changing)

    return accept


def _same_generation(original: Any) -> Any:
    def start(self: Acceptor, node_id: str, cluster_id: bytes, generation: int, durable: Any) -> None:
        original(self, node_id, cluster_id, 1, durable)

    return start


def _new_members_only(original: Any) -> Any:
    return lambda self, answered, lost: original(Configuration(self.epoch, self.members), answered, lost)


def _no_copy(original: Any) -> Any:
    return lambda self, joint: self.group.adopt(Configuration(joint.epoch + 1, joint.members))


def _majority_drops(original: Any) -> Any:
    def tick(self: Reclamation) -> None:
        group, whole = self.group, self.group.configuration
        if whole is not None and not whole.previous and not group.why_unavailable():
            group.acceptor.configuration = Configuration(whole.epoch, tuple(group.connections(whole).values()))
        original(self)
        group.acceptor.configuration = whole

    return tick


def _bug(name: str, description: str, patch: Patch, scenario: Callable[[], Scenario]) -> Bug:
    return Bug(name, "I6", description, (patch,), scenario, _draws_consensus)


BUGS = (
    Bug(
        "strong writes do not read first", "I6",
        "a write at strong supersedes only what its coordinator holds",
        (WITHOUT_READ,), lambda: skewed_sets(_STRONG, strong_per_s=1.0), _draws_strong,
    ),
    _bug(
        "answer without accept", "an operation that changes nothing is answered after the prepare",
        Patch(Proposer, "_accept", _without_accept), _minority_write,
    ),
    _bug(
        "fast read without agreement", "a read returns the newest state of a quorum that disagrees",
        Patch(Proposer, "_is_settled", lambda _: lambda *_: True), _minority_write,
    ),
    _bug(
        "retry after accept", "a proposer applies operations again without looking for its mark",
        Patch(State, "mark_of", lambda _: lambda *_: 0), lambda: _late_answers("get_and_set"),
    ),
    _bug(
        "strong operation ids forgotten", "a client's retry is applied again",
        Patch(State, "recall", lambda _: lambda *_: None), lambda: _late_answers("increment"),
    ),
    _bug(
        "empty acceptor keeps its identity", "a node that restarts without its registers votes as before",
        Patch(Acceptor, "__init__", _same_generation), _forgetful_majority,
    ),
    _bug(
        "no joint quorum", "during a reconfiguration a majority of the new acceptors is enough",
        Patch(Configuration, "is_quorum", _new_members_only), _slow_survivor,
    ),
    _bug(
        "registers not copied", "a reconfiguration ends without copying the registers",
        Patch(Reconfiguration, "_copy", _no_copy), _rolling_restart,
    ),
    _bug(
        "reclaimed by a majority", "a deleted key is dropped while an acceptor that missed the delete is away",
        Patch(Reclamation, "_tick", _majority_drops), _missed_delete,
    ),
)  # fmt: skip
"""Bugs in the two phases of an operation at level strong, and in CASPaxos."""

"""Planted bugs in the merging and replication of collections. Bugs in single types are in ``datatypes``.

In most scenarios a network partition isolates the first owner. Client 1 writes there at level one, and client 0 at
a quorum of the others.
"""

from collections.abc import Callable, Sequence
from types import ModuleType, SimpleNamespace
from typing import Any, Final

import attrs
import msgpack

from dynacache.common.versioning import ttl_changes
from dynacache.common.versioning.kernel import State
from dynacache.core.coordinator.read import replica_reads
from dynacache.core.coordinator.read.collection_calls import CollectionReader
from dynacache.core.datatypes import collections
from dynacache.core.node.direct import additions
from dynacache.core.repair.hints import store as hints
from dynacache.core.versioning.collections import merge as collection_merge
from dynacache.core.versioning.collections import write as collection_write
from dynacache.core.versioning.collections.cells import Cells, listed
from dynacache.core.versioning.collections.pages import Pages, unpack_page
from dynacache.core.versioning.collections.record import Collection, decode_collection, encode_collection, flat
from dynacache.core.versioning.collections.write import Edit
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.answers import WITHOUT_LAG
from tests.sim.planted.bug import Bug, Patch

Calls = Sequence[tuple[Any, ...]]
"""Call names with their arguments."""

_LATE_HINTS: Final[dict[str, Any]] = {"hint_settle_s": 17.0, "drain_limit_s": 20.0, "healing": False}
"""Keeps replicas different for some seconds after a network partition, until a read repairs them."""

_Write = Callable[..., tuple[bytes, bytes]]
_Join = Callable[[Cells | None, State, Cells | None, State], Cells | None]


# Scenarios


def cut_off(until_s: float, **fixed: Any) -> Script:
    """Start a scenario that isolates the first owner for a while. Only client 1 reaches it."""
    script = Script.of(**({"hint_settle_s": 1.0, "exchange_interval_s": 1.0} | fixed))
    first = script.owners()[0]
    script.part(1.5, until_s, [first])
    script.hide(1.5, until_s, 0, [first])
    script.disconnect(1.5, first)
    return script


def apart(before: Calls, here: Calls, there: Calls, here_s: float = 3.0) -> Scenario:
    """Make calls that all replicas see, then some at the isolated owner, and at 4 s some at the others."""
    return _apart(before, here, there, here_s).scenario(11.0)


def _apart(before: Calls, here: Calls, there: Calls, here_s: float = 3.0, **fixed: Any) -> Script:
    script = cut_off(10.0, **fixed)
    for begin_s, client, level, calls in (0.5, 1, 2, before), (here_s, 1, 1, here), (4.0, 0, 2, there):
        for step, (name, *given) in enumerate(calls):
            script.call(begin_s + step / 10, name, *given, client=client, level=level)
    return script


def _met(count: int) -> Scenario:
    """A read merges two replicas that were given different members."""
    here, there = _names(b"b", count), _names(b"c", count)
    script = _apart([("set.add", _names(b"a", 10 * count))], [("set.add", here)], [("set.add", there)], **_LATE_HINTS)
    script.call(12.0, "set.members", client=1, level=4)
    return script.scenario(13.0)


def _removed_on_one_side() -> Scenario:
    """A read merges a replica that has removed a member with one that has added another."""
    script = _apart([("set.add", [b"a", b"b"])], [("set.add", [b"c"])], [("set.remove", [b"a"])], **_LATE_HINTS)
    script.call(12.0, "set.members", client=1, level=4)
    return script.scenario(13.0)


def _readded() -> Scenario:
    """Each side of a partition removes a member that the other adds again, so either may be repaired first."""
    here = [("set.remove", [b"a"]), ("set.add", [b"b"])]
    there = [("set.add", [b"a"]), ("set.remove", [b"b"])]
    return apart([("set.add", [b"a", b"b", b"c"])], here, there)


def _missed(before: Calls, missed: Calls, after: Calls) -> Scenario:
    """The last owner misses some calls, whose hints are delayed, and receives all others."""
    script = Script.of(**_LATE_HINTS)
    script.part(1.5, 5.0, [script.owners()[2]])
    script.disconnect(1.5, script.owners()[2])  # or it would stay silent until TCP retransmits
    for begin_s, calls in (0.5, before), (3.0, missed), (10.0, after):
        for name, *given in calls:
            script.call(begin_s, name, *given, client=1, level=4 if name == "set.members" else 2)
    return script.scenario(12.0)


def _behind() -> Scenario:
    """A reader reaches only the owner that has missed what was added last."""
    script = Script.of(**_LATE_HINTS)
    *others, last = script.owners()
    script.part(1.5, 10.0, [last])
    script.hide(1.5, 14.0, 0, others)
    script.call(0.5, "set.add", [b"a"], client=1, level=3)
    script.call(3.0, "set.add", [b"b"], client=1, level=3)
    script.call(12.0, "set.members", client=0, level=3)
    return script.scenario(13.0)


def _repaired() -> Scenario:
    """An owner is down, and the second owner keeps a hint for it, but not the first owner's hint of ``late``.

    Read repair then sends the second owner what it lacks, and its hint arrives first.
    """
    script = Script.of(page_members=1, hint_settle_s=3.0, healing=False)
    first, second, away = script.owners()
    script.call(0.5, "set.add", _names(b"a", 9), client=1, level=4)
    script.part(1.5, 25.0, [away])
    script.hide(2.0, 40.0, 0, [first, away])
    script.hide(2.0, 40.0, 1, [second, away])
    script.call(3.0, "set.add", [b"late"], client=1)
    script.between(8.0, 14.0, [first], [second])
    script.call(9.0, "set.add", [b"b"], client=0, level=1)
    script.call(9.2, "set.add", [b"c"], client=1, level=1)
    script.fault(13.9, "reset", first=first, second=second)  # otherwise messages in flight would still arrive
    script.call(18.5, "set.members", client=1)
    script.between(24.0, 34.0, [first], [away])
    return script.scenario(40.0)


def _beside(kind: OperationKind, **given: Any) -> Scenario:
    """A collection is changed while an isolated node adds to it. After the merge it is written again."""
    script = cut_off(6.0)
    script.call(0.5, "set.add", [b"a"], client=1)
    script.call(3.0, "set.add", [b"b"], client=1, level=1)
    script.at(4.0, kind, client=0, **given)
    script.call(8.0, "set.add", [b"c"], client=1)
    return script.scenario(9.0)


def _names(letter: bytes, count: int) -> list[bytes]:
    return [letter + b"%d" % number for number in range(count)]


# Merging


def _keep_mine(original: Callable[..., Pages]) -> Callable[..., Pages]:
    return lambda first, second: first.pages


def _replace_pages(original: Callable[..., Pages]) -> Callable[..., Pages]:
    def merge(first: Collection, second: Collection) -> Pages:
        mine, theirs = first.pages, second.pages
        if mine.starts != theirs.starts:
            return original(first, second)
        changes: dict[bytes, Cells | None] = {}
        for ours, other in zip(mine.pages, theirs.pages, strict=True):
            if ours != other:
                changes |= dict.fromkeys([*unpack_page(ours), *unpack_page(other)])
                changes |= unpack_page(max(ours, other))
        return mine.updated(changes)

    return merge


def _keep_all(original: _Join) -> _Join:
    def join(first: Cells | None, first_state: State, second: Cells | None, second_state: State) -> Cells | None:
        cells = sorted({*listed(first), *listed(second)})
        return (cells[0] if len(cells) == 1 else cells) if cells else None

    return join


def _removal_wins(original: _Join) -> _Join:
    def join(first: Cells | None, first_state: State, second: Cells | None, second_state: State) -> Cells | None:
        return None if second == [] else original(first, first_state, second, second_state)

    return join


def _nothing_hidden(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda state: collection_merge.NOTHING_HIDDEN


def _earliest_change(original: Callable[[Any], tuple[int, int]]) -> Callable[[Any], tuple[int, int]]:
    return lambda version: (-version.ttl_time, original(version)[1])


# Writes and their deltas


def _count_anew(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda actor, last_n, edits: original(actor, 0, edits)


def _only_what_is_new(original: _Write) -> _Write:
    def write(before: Any, is_own: Any, issuer: Any, time: Any, now_ms: Any, shape: Any, edits: Any, *rest: Any) -> Any:
        new: list[Edit] = [edit for edit in edits if edit.payload is None or not edit.replaces]
        return original(before, is_own, issuer, time, now_ms, shape, new, *rest)

    return write


def _whole_clock(original: _Write) -> _Write:
    def write(*given: Any) -> tuple[bytes, bytes]:
        local, replicated = original(*given)
        delta = decode_collection(replicated)
        if delta.is_partial:
            state = attrs.evolve(delta.state, context=decode_collection(local).state.context)
            replicated = flat(encode_collection(attrs.evolve(delta, state=state), 0))
        return local, replicated

    return write


def _forget_last_page(original: Callable[..., Any]) -> Callable[..., Any]:
    def answer(record: bytes, asked: bytes) -> Any:
        reply = original(record, asked)
        return reply if reply is True else [reply[0], msgpack.packb(msgpack.unpackb(reply[1])[:-2])]

    return answer


def _all_whole(original: ModuleType) -> SimpleNamespace:
    return SimpleNamespace(**{**vars(original), "is_partial": lambda record: False})


def _never(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda record: False


def _at_one(original: Callable[..., None]) -> Callable[..., None]:
    def read(self: CollectionReader, ticket: Any, request: Any, partition: int, route: Any) -> None:
        original(self, ticket, attrs.evolve(request, level=Level.ONE), partition, route)

    return read


GENERAL_WRITES: Final = (
    Patch(collections, "_create", lambda original: lambda *_: None),
    Patch(collections, "_settled", lambda original: lambda *_: None),
    Patch(additions, "open_settled", lambda original: lambda *_: None),
)
"""Sends every write through the code that has the bug."""

BUGS = (
    Bug(
        "members of one copy are kept", "I5",
        "merging two replicas of a collection drops the members that only one has",
        (Patch(collection_merge, "_merge_all", _keep_mine),), lambda: _met(1),
    ),
    Bug(
        "a page is replaced", "I5",
        "where the pages of two replicas differ, one replaces the other",
        (Patch(collection_merge, "_merge_all", _replace_pages),), lambda: _met(20),
    ),
    Bug(
        "removed members come back", "I5",
        "merging keeps every member that either replica has, whatever the other has seen",
        (Patch(collection_merge, "_join", _keep_all),),
        _removed_on_one_side,
    ),
    Bug(
        "a removal takes what it never saw", "I5",
        "a member that one call removes goes, even if another has added it anew",
        (Patch(collection_merge, "_join", _removal_wins),), _readded,
    ),
    Bug(
        "members outlive a delete", "I5",
        "a delete leaves members that its node had not heard of, however old they are",
        (Patch(collection_merge, "hidden_until", _nothing_hidden),), lambda: _beside(OperationKind.DELETE),
    ),
    Bug(
        "the earlier TTL counts", "I5",
        "of two TTLs that a collection has from concurrent writers the next write takes the earlier change",
        (Patch(ttl_changes, "ttl_rank", _earliest_change),), lambda: _beside(OperationKind.TOUCH, ttl_s=600.0),
    ),
    Bug(
        "members are numbered anew", "I5",
        "each call numbers what it writes from 1 on, under the actor of the call before",
        (Patch(collection_write, "_mint", _count_anew), *GENERAL_WRITES),
        lambda: apart([("set.add", [b"a"]), ("set.add", [b"b"])], [], []),
    ),
    Bug(
        "an add of what is there writes nothing", "I5",
        "a member that is there already is not written, so that a removal elsewhere takes it",
        (Patch(collections, "write", _only_what_is_new), *GENERAL_WRITES), _readded,
    ),
    Bug(
        "a change claims all that its node had seen", "I5",
        "the delta for one member has the clock of the whole collection",
        (Patch(collections, "write", _whole_clock), *GENERAL_WRITES),
        lambda: _missed([("set.add", [b"a"])], [("set.add", [b"b"])], [("set.add", [b"c"])]),
    ),
    Bug(
        "a change is taken for the whole", "I5",
        "an owner that does not hold a collection stores what a call has changed of it",
        (Patch(packed, "is_partial", _never),),
        lambda: _missed([], [("set.add", [b"a"])], [("set.add", [b"b"])]),
    ),
    Bug(
        "a sketch misses a page", "I2",
        "a comparison of large collections leaves out the last page that differs",
        (Patch(replica_reads, "answer", _forget_last_page),),
        lambda: _missed([("set.add", _names(b"a", 1_200))], [("set.add", _names(b"b", 20))], [("set.members",)]),
    ),
    Bug(
        "what a copy lacked is taken for a hint", "I5",
        "the repair of a large collection also goes into the hints of its node, with the clock of the whole",
        (Patch(hints, "packed", _all_whole),), _repaired,
    ),
    Bug(
        "a collection is read from one copy", "I5",
        "a node answers calls that read from its own replica, whatever their level",
        (Patch(CollectionReader, "read", _at_one), WITHOUT_LAG), _behind,
    ),
)  # fmt: skip
"""Bugs in collections."""

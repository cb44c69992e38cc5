"""I9: owners are a pure function of the member table, few of them change at a time, and ring changes finish.

Between two tables that differ by one member, at most one owner of a partition differs, unless that member changes how
many replicas a machine may hold. At the end all nodes have the same table, and no member is joining or leaving. I21
checks that strict reads stay fresh throughout.
"""

from dynacache.common.placement.identity import has_machine
from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable

from ..recording.evidence import Evidence, TableEvent, Violation

_IN_BETWEEN = frozenset({
    int(MemberState.JOINING), int(MemberState.SETTLING), int(MemberState.LEAVING), int(MemberState.RETIRING),
})  # fmt: skip
_READ = frozenset({int(MemberState.NORMAL), int(MemberState.SETTLING), int(MemberState.LEAVING)})

_Members = tuple[tuple[str, int, str, int], ...]


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each breach of placement."""
    return [*_not_a_function(evidence), *_moved_too_much(evidence), *_unended(evidence)]


def _not_a_function(evidence: Evidence) -> list[Violation]:
    found = []
    computed: dict[tuple[_Members, tuple[int, ...]], tuple[tuple[str, ...], ...]] = {}
    for event in evidence.tables:
        name = (event.members, event.factors)
        expected = computed.get(name)
        if expected is None:
            expected = computed[name] = _owners(evidence, event)
        if event.owners != expected:
            pairs = enumerate(zip(event.owners, expected, strict=False))
            partition = next((index for index, (used, right) in pairs if used != right), len(expected))
            text = f"{event.node_id} uses other owners of partition {partition} than its table yields"
            found.append(Violation("I9", None, text, (event.sequence,)))
    return found


def _owners(evidence: Evidence, event: TableEvent) -> tuple[tuple[str, ...], ...]:
    entries = [
        MemberEntry(node_id, 1, 1, MemberState(state), zone, weight, "host", 1)
        for node_id, state, zone, weight in event.members
    ]
    count = evidence.options.partition_count if event.factors or not event.owners else len(event.owners)
    table = MemberTable.of(bytes(16), count, evidence.options.replication_factor, entries)
    for factor in event.factors:
        table = table.with_factor(factor, 1)
    return tuple(Placement.from_table(table).owners_by_partition)


def _moved_too_much(evidence: Evidence) -> list[Violation]:
    found = []
    before: dict[str, TableEvent] = {}
    for event in evidence.tables:
        earlier = before.get(event.node_id)
        before[event.node_id] = event
        if earlier is None or len(_owning(earlier.members) ^ _owning(event.members)) != 1:
            continue
        for partition, (old, new) in enumerate(zip(earlier.owners, event.owners, strict=False)):
            moved = max(len(set(new) - set(old)), len(set(old) - set(new)))
            if moved > 1 and _machine_cap(earlier.members, len(old)) == _machine_cap(event.members, len(new)):
                text = f"one member came or went, and partition {partition} went from {old} to {new}"
                found.append(Violation("I9", None, text, (earlier.sequence, event.sequence)))
                break
    return found


def _machine_cap(members: _Members, replicas: int) -> int:
    """Return how many of a partition's replicas one machine may hold."""
    machines = {zone if has_machine(zone) else node_id for node_id, zone, _ in _owning(members)}
    return -(-replicas // len(machines))


def _owning(members: _Members) -> set[tuple[str, str, int]]:
    return {(node_id, zone, weight) for node_id, state, zone, weight in members if state in _READ}


def _unended(evidence: Evidence) -> list[Violation]:
    last: dict[str, TableEvent] = {}
    for event in evidence.tables:
        if event.node_id in evidence.snapshots:
            last[event.node_id] = event
    found = []
    for node_id, event in sorted(last.items()):
        for member, state, _, _ in event.members:
            if state in _IN_BETWEEN:
                text = f"at the end {member} is still {MemberState(state).name.lower()} to {node_id}"
                found.append(Violation("I9", None, text, (event.sequence,)))
    digests = {snapshot.table_digest for snapshot in evidence.snapshots.values()}
    if len(digests) > 1:
        found.append(Violation("I9", None, f"at the end there are {len(digests)} different member tables", ()))
    return found

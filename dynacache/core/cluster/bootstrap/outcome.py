"""The outcomes of bootstrap, and the member entry that a starting process gets.

Only a process whose incarnation is in the bootstrap record is ``Founded``. A restarted node raises its entry's
generation to at least its incarnation. It keeps its state, zone and weight, because changing them would move data
without the transition that keeps quorums overlapping. To change them, leave and join. A node that left, or was or is
being removed, starts OUTSIDE with a new membership.
"""

import attrs

from dynacache.common.placement.checks import U64_MAX, WireValueError, integer
from dynacache.common.placement.table import NOT_IN_RING, MemberEntry, MemberState, MemberTable
from dynacache.core.placement.bootstrap_record import BootstrapRecord, Candidate
from dynacache.errors import DynacacheError, StartupError

_GONE = frozenset({MemberState.LEFT, MemberState.REMOVED, MemberState.REMOVING})
"""States of members that own no partition."""


@attrs.frozen
class Founded:
    """This process is a founder, so its empty store is complete."""

    record: BootstrapRecord
    table: MemberTable
    entry: MemberEntry  # this node's entry in ``table``
    complete: bool = attrs.field(default=True, init=False)


@attrs.frozen
class Joined:
    """The cluster exists already: this process is warming, or OUTSIDE."""

    record: BootstrapRecord
    table: MemberTable
    entry: MemberEntry  # this node's new entry in ``table``, yet to be announced
    complete: bool = attrs.field(default=False, init=False)


@attrs.frozen
class Failed:
    """The process must exit with this error."""

    error: DynacacheError


BootstrapOutcome = Founded | Joined | Failed


def outcome_of(record: BootstrapRecord, table: MemberTable, me: Candidate) -> BootstrapOutcome:
    """Return the outcome for process ``me``, given an existing cluster."""
    known = table.entries.get(me.node_id)
    if record.is_founded_by(me.node_id, me.incarnation) and known is not None and _is_own(known, me):
        return Founded(record, table, known)
    try:
        entry = _returning_entry(me, known)
        return Joined(record, table.with_entry(entry), entry)
    except WireValueError as error:
        return Failed(StartupError(f"cannot add {me.node_id} to the cluster: {error}"))


def _is_own(entry: MemberEntry, me: Candidate) -> bool:
    return entry.generation == me.incarnation and entry.state not in NOT_IN_RING


def _returning_entry(me: Candidate, previous: MemberEntry | None) -> MemberEntry:
    """Return the entry of a process that started after the cluster was founded."""
    if previous is None:
        return me.entry(MemberState.OUTSIDE)
    generation = integer(max(me.incarnation, previous.generation + 1), "generation", 0, U64_MAX)
    membership_number = previous.place
    if previous.state is MemberState.OUTSIDE:
        version = integer(previous.version + 1, "version", 0, U64_MAX)  # zone and weight may have changed
        entry = attrs.evolve(me.entry(MemberState.OUTSIDE), version=version, place=membership_number)
    elif previous.state in _GONE:
        next_number = integer(membership_number + 1, "place", 0, U64_MAX)
        entry = attrs.evolve(me.entry(MemberState.OUTSIDE), place=next_number)
    else:
        entry = attrs.evolve(previous, host=me.host, port=me.port)
    return attrs.evolve(entry, generation=generation)

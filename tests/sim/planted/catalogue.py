"""The catalogue of planted bugs.

A bug is caught only if the invariant that it names is violated. Its directed scenario tests the checker, and the
random seeds test that drawn scenarios reach the bug.
"""

from collections.abc import Mapping
from typing import Final

from sim.runner.run import Result, run_scenario
from tests.sim.planted import (
    admission,
    answers,
    batches,
    changes,
    collections,
    datatypes,
    deletes,
    direct,
    factors,
    first_owner,
    forgetting,
    gateways,
    handover,
    healing,
    invalidation,
    late_writes,
    loads,
    local_reads,
    lone_owners,
    machines,
    membership,
    missed_writes,
    namespaces,
    partial_faults,
    persistence,
    pushing,
    renewals,
    replication,
    reports,
    rules,
    scans,
    sessions,
    settings,
    slots,
    storage,
    strong,
    tags,
    transactions,
    versions,
    votes,
)
from tests.sim.planted.bug import Bug, active
from tests.sim.planted.hunting import Caught, Chunk, Hunts, Searched, catches, search
from tests.sim.planted.pure import call_in_pure_build

BUGS: Final[Mapping[str, Bug]] = {
    bug.name: bug
    for bug in (
        *versions.BUGS,
        *replication.BUGS,
        *direct.BUGS,
        *deletes.BUGS,
        *lone_owners.BUGS,
        *renewals.BUGS,
        *first_owner.BUGS,
        *local_reads.BUGS,
        *handover.BUGS,
        *votes.BUGS,
        *partial_faults.BUGS,
        *late_writes.BUGS,
        *admission.BUGS,
        *slots.BUGS,
        *machines.BUGS,
        *storage.BUGS,
        *membership.BUGS,
        *healing.BUGS,
        *changes.BUGS,
        *factors.BUGS,
        *rules.BUGS,
        *invalidation.BUGS,
        *scans.BUGS,
        *namespaces.BUGS,
        *batches.BUGS,
        *transactions.BUGS,
        *sessions.BUGS,
        *collections.BUGS,
        *datatypes.BUGS,
        *tags.BUGS,
        *settings.BUGS,
        *reports.BUGS,
        *answers.BUGS,
        *loads.BUGS,
        *strong.BUGS,
        *pushing.BUGS,
        *persistence.BUGS,
        *forgetting.BUGS,
        *missed_writes.BUGS,
        *gateways.BUGS,
    )
}
"""Every planted bug, by name."""


def directed(bug: Bug, *, planted: bool = True) -> Result:
    """Run a bug's own scenario, with the bug or without it."""
    with active(bug if planted else None):
        return run_scenario(bug.scenario(), keep=True)


def searched(chunk: Chunk) -> Searched:
    """Run one chunk of seeds, or the directed scenario if the chunk has none, in a build that accepts the bug."""
    bug = BUGS[chunk.name]
    if any(patch.needs_pure_build for patch in bug.patches):
        return call_in_pure_build(searched, chunk)
    if not chunk.count:
        return Searched(chunk, catches(bug, directed(bug)), 0)
    return search(bug, chunk.first, chunk.count)


def hunt(bug: Bug, first: int = 1, limit: int = 0) -> Caught:
    """Run the directed scenario, then up to ``limit`` random seeds until one shows the bug."""
    hunts = Hunts([bug], first, limit)
    for chunk in hunts.chunks():
        hunts.take(searched(chunk))
    return hunts.known()[0]

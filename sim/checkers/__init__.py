"""The checkers: one module for each invariant, each a deterministic function of a run's evidence.

A checker knows no cluster, so it can be tested on handwritten evidence. It accepts a finding only through
``exemptions.exempt``. ``undecided`` reports a search that gave up, so that such a run does not count as held.
"""

from collections.abc import Callable, Mapping
from typing import Final

from ..recording.evidence import Evidence, Violation
from . import (
    i01_acknowledged,
    i02_convergence,
    i03_resurrection,
    i04_siblings,
    i05_collections,
    i06_consensus,
    i06_linearizable,
    i07_sessions,
    i08_membership,
    i09_placement,
    i10_limits,
    i11_repair_bytes,
    i12_staleness,
    i13_loaders,
    i14_dots,
    i15_accounting,
    i16_scans,
    i17_events,
    i18_batches,
    i19_levels,
    i20_reports,
    i21_history,
    i22_durability,
    i23_misses,
    i24_first_owner,
    i25_transactions,
    i26_redis,
    i27_restarts,
    i28_scripts,
    i29_one_decider,
    i30_late_writes,
    i31_turnover,
    i32_busy_refusals,
    i33_bystanders,
    i34_slot_order,
    i35_reported_expiries,
    i36_tokens,
    i37_partitions,
    i38_oldest_ghosts,
    i39_renewals,
    i40_local_reads,
    i41_one_winner,
    i42_moves,
    i43_shared_keys,
    i44_contexts,
)

__all__ = ["CHECKERS", "Checker", "check_all", "undecided"]

Checker = Callable[[Evidence], list[Violation]]

CHECKERS: Final[Mapping[str, Checker]] = {
    "I1": i01_acknowledged.check,
    "I2": i02_convergence.check,
    "I3": i03_resurrection.check,
    "I4": i04_siblings.check,
    "I5": i05_collections.check,
    "I6": lambda evidence: i06_linearizable.check(evidence) + i06_consensus.check(evidence),
    "I7": i07_sessions.check,
    "I8": i08_membership.check,
    "I9": i09_placement.check,
    "I10": i10_limits.check,
    "I11": i11_repair_bytes.check,
    "I12": i12_staleness.check,
    "I13": i13_loaders.check,
    "I14": i14_dots.check,
    "I15": i15_accounting.check,
    "I16": i16_scans.check,
    "I17": i17_events.check,
    "I18": i18_batches.check,
    "I19": i19_levels.check,
    "I20": i20_reports.check,
    "I21": i21_history.check,
    "I22": i22_durability.check,
    "I23": i23_misses.check,
    "I24": i24_first_owner.check,
    "I25": i25_transactions.check,
    "I26": i26_redis.check,
    "I27": i27_restarts.check,
    "I28": i28_scripts.check,
    "I29": i29_one_decider.check,
    "I30": i30_late_writes.check,
    "I31": i31_turnover.check,
    "I32": i32_busy_refusals.check,
    "I33": i33_bystanders.check,
    "I34": i34_slot_order.check,
    "I35": i35_reported_expiries.check,
    "I36": i36_tokens.check,
    "I37": i37_partitions.check,
    "I38": i38_oldest_ghosts.check,
    "I39": i39_renewals.check,
    "I40": i40_local_reads.check,
    "I41": i41_one_winner.check,
    "I42": i42_moves.check,
    "I43": i43_shared_keys.check,
    "I44": i44_contexts.check,
}
"""Invariant to its checker."""


def check_all(evidence: Evidence) -> list[Violation]:
    """Return every violation that any checker found."""
    return [violation for check in CHECKERS.values() for violation in check(evidence)]


def undecided(evidence: Evidence) -> str:
    """Return what could not be decided, in one sentence, or an empty string."""
    keys = i06_linearizable.inconclusive(evidence)
    if keys:
        return f"I6: the search gave up on {len(keys)} key(s), the first is {keys[0]!r}"
    return i06_consensus.inconclusive(evidence)

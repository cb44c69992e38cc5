"""I20: the miss and hot-key reports of each process are accurate within the errors that they state.

Misses are exact by reason, and clients received each, unless the answer was lost or that of a transaction. A prefix's
row counts no miss that the prefix did not have, and lacks at most its error. A hot key's guaranteed count was really
read. Where a node samples every request, the bounds of the Space-Saving algorithm hold. ``world.counts`` records what
really happened.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from dynacache.types import MissReason

from ..recording.evidence import Evidence, NodeReport, Violation
from .invalidations import namespace_of

_REASONS = {reason.name.lower(): int(reason) for reason in MissReason}
_REPORTED_ROWS = 200
_LONGEST_PREFIX = 64
_ROUNDING = 0.01
"""Rates are no whole numbers."""
_HALVING = 1.5 + _ROUNDING
"""By so much an error may be above its bound, since halving rounds errors up and counts down."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each figure that is none."""
    found = [text for report in evidence.reports for text in (*_misses(evidence, report), *_hot_keys(evidence, report))]
    return [Violation("I20", None, text) for text in (*found, *_unheard(evidence))]


def _unheard(evidence: Evidence) -> Iterator[str]:
    """Hold what all nodes counted against what clients heard."""
    counted: Counter[int] = Counter()
    for report in evidence.reports:
        counted.update(_numbered(report.misses["by_reason"]))
    beyond = -sum(report.missed_in_transactions for report in evidence.reports)
    for name, reason in _REASONS.items():
        heard = evidence.misses_heard.get(reason, 0)
        beyond += counted[reason] - heard
        if counted[reason] < heard:
            yield f"clients received {heard} misses as {name}, nodes counted {counted[reason]}"
    if beyond > (lost := evidence.reads_unheard + sum(report.abandoned for report in evidence.reports)):
        yield f"nodes counted {beyond} misses that no client heard of, {lost} answers did not arrive"


def _misses(evidence: Evidence, report: NodeReport) -> Iterator[str]:
    reported, node_id, limit = report.misses, report.node_id, evidence.options.miss_prefixes_limit
    true: Counter[int] = Counter()
    by_prefix: dict[bytes, Counter[int]] = {}
    for (key, reason), count in report.missed.items():
        true[reason] += count
        by_prefix.setdefault(_prefix_of(key, evidence.options.prefix_delimiter.encode()), Counter())[reason] += count
    if _numbered(reported["by_reason"]) != +true:
        yield f"{node_id} reports misses by reason {reported['by_reason']}, it answered {dict(true)}"
    rows = reported["prefixes"]
    if len(rows) > min(limit, _REPORTED_ROWS):
        yield f"{node_id} reports misses by {len(rows)} prefixes, the limit is {limit}"
    left = +true
    for prefix, by_reason, error in rows:
        counted, missed = _numbered(by_reason), by_prefix.get(prefix, Counter())
        left.subtract(counted)
        if counted - missed or missed.total() > counted.total() + error:
            had = f"with an error of {error}: it had {dict(missed)}"
            yield f"{node_id} reports {dict(counted)} misses under {prefix!r}, {had}"
    if +left != _numbered(reported["other"]) or -left:
        yield f"{node_id} reports {reported['other']} misses without a row, {dict(left)} are left"


def _hot_keys(evidence: Evidence, report: NodeReport) -> Iterator[str]:
    options, node_id, rows = evidence.options, report.node_id, report.hot["keys"]
    limit, is_whole = options.hot_keys_limit, options.looked_at_one_in == 1
    if len(rows) > limit:
        yield f"{node_id} reports {len(rows)} hot keys, the limit is {limit}"
    if is_whole and report.hot["sampled"] != report.requests:
        yield f"{node_id} has looked at {report.hot['sampled']} requests of {report.requests}"
    # A rate is what was counted, as often as requests are looked at, by the time that it stands for.
    weight = report.window_s / options.looked_at_one_in
    share = report.reads / limit + _HALVING
    for key, rate, error_rate in rows:
        count, error, read = rate * weight, error_rate * weight, report.read.get(key, 0)
        if count - error > read + _ROUNDING:
            yield f"{node_id} is sure of {count - error:.1f} reads of {key!r}, there were {read}"
        if is_whole and (read > count + _ROUNDING or error > share):
            yield f"{node_id} reports {count:.1f} reads of {key!r} with an error of {error:.1f}, there were {read}"
    reported = {key for key, _, _ in rows}
    for key, read in report.read.items() if is_whole else ():
        if read > share and key not in reported:
            yield f"{node_id} does not report {key!r}, which was read {read} times"


def _prefix_of(key: bytes, delimiter: bytes) -> bytes:
    """Return what a key is counted under: its namespace, and what stands before the first delimiter."""
    name, plain = namespace_of(key)
    begin = key[: len(key) - len(plain)] if name or key[:1] == b"\x00" else b""
    head, found, _ = plain.partition(delimiter)
    return begin + head[:_LONGEST_PREFIX] if found else begin


def _numbered(by_reason: Mapping[str, Any]) -> Counter[int]:
    return +Counter({_REASONS[name]: count for name, count in by_reason.items()})

"""Check that no acknowledged write was lost.

A write survives if the value read, or one of its siblings, comes from that write or from one that did not finish before
it began. A write with unknown outcome may take effect at any later time. A failed read counts as a loss; an eviction is
counted separately.
"""

from collections.abc import Iterable, Mapping, Sequence

import attrs

from dynacache.cli.harness.journal import Journal, Stamp, Write

_EXAMPLES_LIMIT = 10


@attrs.frozen
class Reading:
    """The result of reading one key at `quorum`."""

    stamps: tuple[Stamp, ...] = ()
    """The winner and its siblings."""
    foreign: bool = False
    """A value that no writer of this run made, or made for another key."""
    evicted: bool = False
    error: str = ""
    """Why the read failed, or the reason of the miss."""


@attrs.frozen
class Verdict:
    """The result of checking the acknowledged writes."""

    acknowledged_writes: int
    keys_read: int
    lost_acknowledged_writes: int
    evicted_keys: int
    foreign_values: int
    refused_but_applied: int
    """Values that were read although their write had been refused."""
    examples: tuple[str, ...]
    """Descriptions of the first few losses."""


@attrs.define
class _Counts:
    acknowledged: int = 0
    lost: int = 0
    evicted: int = 0
    foreign: int = 0
    contradicted: int = 0
    examples: list[str] = attrs.field(factory=list)


def acknowledged_keys(journals: Sequence[Journal]) -> list[int]:
    """Positions of the keys that have at least one acknowledged write, ascending."""
    return sorted(position for position, writes in _by_key(journals).items() if any(w.acknowledged for w in writes))


def check_writes(journals: Sequence[Journal], keys: Sequence[bytes], readings: Mapping[int, Reading]) -> Verdict:
    """Compare what was acknowledged with what was read; `readings` is by position in `keys`.

    A key with an acknowledged write that was not read at all counts as unreadable.
    """
    counts = _Counts()
    for position, writes in sorted(_by_key(journals).items()):
        acknowledged = [write for write in writes if write.acknowledged]
        if acknowledged:
            reading = readings.get(position, Reading(error="never read"))
            _check_key(keys[position], acknowledged, reading, journals, counts)
    return Verdict(
        acknowledged_writes=counts.acknowledged,
        keys_read=len(readings),
        lost_acknowledged_writes=counts.lost,
        evicted_keys=counts.evicted,
        foreign_values=counts.foreign,
        refused_but_applied=counts.contradicted,
        examples=tuple(counts.examples),
    )


def _by_key(journals: Iterable[Journal]) -> dict[int, list[Write]]:
    writes: dict[int, list[Write]] = {}
    for journal in journals:
        for sequence, position in enumerate(journal.key_positions):
            writes.setdefault(position, []).append(journal.write(sequence))
    return writes


def _check_key(
    key: bytes, acknowledged: list[Write], reading: Reading, journals: Sequence[Journal], counts: _Counts
) -> None:
    counts.acknowledged += len(acknowledged)
    if reading.evicted:
        counts.evicted += 1
        return
    found = [_written(stamp, key, journals) for stamp in reading.stamps]
    known = [write for write in found if write is not None]
    counts.foreign += len(found) - len(known) + reading.foreign
    counts.contradicted += sum(write.refused for write in known)
    # `<` is false for NaN and infinity, so a refused or unknown write may have been applied at any time.
    lost = [write for write in acknowledged if all(other.ended_at < write.began_at for other in known)]
    counts.lost += len(lost)
    if lost and len(counts.examples) < _EXAMPLES_LIMIT:
        shown = reading.error or ", ".join(f"writer {w.writer} write {w.sequence}" for w in known) or "a foreign value"
        last = lost[-1]
        counts.examples.append(
            f"{key!r}: {len(lost)} lost, last by writer {last.writer} write {last.sequence}; {shown}"
        )


def _written(stamp: Stamp, key: bytes, journals: Sequence[Journal]) -> Write | None:
    if stamp.key != key or stamp.writer >= len(journals):
        return None
    journal = journals[stamp.writer]
    return journal.write(stamp.sequence) if stamp.sequence < len(journal.began) else None

"""The initiator repairs differing leaves.

It sends the tags of their entries (ENTRIES), and the peer answers with the differences. It then decides
(``decisions``), and sends and requests records (RECORDS). Both sides only merge, so a repeated, late or lost batch is
harmless.

A message lists about ``LISTED_LIMIT`` entries on the side that has more, so that a turn stays within a few
milliseconds. A short message (``session``) lists fewer. Trees are compared at the level of the smaller one, so a leaf
can be far larger than the limit. It is then listed as the nodes of a deeper level.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import islice

from pyroaring import BitMap

from dynacache.common.versioning.layout import KIND_AT, VALUE
from dynacache.common.wire.messages import GROUP_LIMIT_KEYS
from dynacache.common.wire.peers import WHOLE_GROUP, Differences, Entries, Records, RecordsAck, exceptions_of
from dynacache.common.wire.rows import ABSENT, unpack
from dynacache.core.repair.anti_entropy.decisions import Decisions, Side
from dynacache.core.repair.anti_entropy.differences import Entry, unpack_entries
from dynacache.core.repair.anti_entropy.entry_tags import tags_of
from dynacache.core.repair.anti_entropy.scheduler import Ask, Delay, MergeLarge, Steps
from dynacache.core.repair.anti_entropy.session import Session
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, pack_numbers, unpack_numbers
from dynacache.core.storage.changes import Repair
from dynacache.core.storage.merkle.listing import RESIDENT, TOMBSTONE, Listed

LEAVES_LIMIT = 256
"""The maximum number of leaves listed in one message."""

LISTED_LIMIT = 256
"""About how many entries are listed in one message, unless a single tree position has more."""

SHORT_LISTED_COUNT = 96
"""The same for a short message, which takes each side about a millisecond.

With fewer, the cost of the messages themselves would slow the patrol by more than a quarter.
"""

SCAN_LIMIT = 64
"""The maximum number of partitions listed in one message."""


SHORT_SCAN_COUNT = 8
"""The same for a short message. Each partition costs as much as several entries."""

MESSAGE_LIMIT_BYTES = 1024 * 1024
"""The maximum size of the records in one message, unless a single one is larger."""

LARGE_RECORD_BYTES = 256 * 1024
"""A larger record is sent alone."""

WANTED_LIMIT = 512
"""The maximum number of records requested in one message."""

LARGE_LIMIT = 4
"""The large collections that a session merges at a time."""

ROUNDS_LIMIT = 64
"""How often a session lists leaves again because their differences did not fit in one reply."""

_STARVED_PAUSE_S = 0.25

_Part = tuple[int, int, list[int]]
"""Partition, level, leaves."""


def repair_leaves(session: Session, nodes: list[int]) -> Steps[set[int]]:
    """Repair leaves, and return those left unfinished because entries were young, refused or did not fit."""
    later: set[int] = set()
    todo = nodes
    session.leaves = frozenset(nodes)
    for _ in range(ROUNDS_LIMIT):
        more: set[int] = set()
        gained = session.result.gained
        for parts in _chunks(session, todo):
            yield from _repair_parts(session, parts, later, more)
        todo = sorted(more - later)
        if not todo:
            break
        if session.result.gained == gained:
            yield Delay(_STARVED_PAUSE_S)
    session.result.more |= bool(todo)
    return set(map(session.leaf_above, later.union(todo)))


def take_batch(records: deque[tuple[int, bytes, bytes]], limit_bytes: int) -> list[tuple[int, bytes, bytes]]:
    """Remove and return the next batch: at least one record, within the size limits, and a large one alone."""
    limit_bytes = min(limit_bytes, MESSAGE_LIMIT_BYTES)
    batch: list[tuple[int, bytes, bytes]] = []
    size_bytes = 0
    while records and len(batch) < GROUP_LIMIT_KEYS:
        record_bytes = len(records[0][1]) + len(records[0][2])
        large = record_bytes > LARGE_RECORD_BYTES
        if batch and (large or size_bytes + record_bytes > limit_bytes):
            break
        batch.append(records.popleft())
        size_bytes += record_bytes
        if large:
            break
    return batch


def _chunks(session: Session, nodes: Iterable[int]) -> Iterator[list[_Part]]:
    """Group leaves by partition and partitions into messages, with priority partitions first."""
    forest = session.context.forest
    dirty = session.context.engine.dirty
    leaves: dict[tuple[bool, int, int], list[int]] = {}
    for node in nodes:
        partition, level, leaf = forest.locate(node)
        leaves.setdefault((partition not in dirty, partition, level), []).append(leaf)
    chunk: list[_Part] = []
    count = listed = 0
    for (_, partition, own_level), own_leaves in sorted(leaves.items()):
        level, group, size = _split(session, partition, own_level, own_leaves)
        index = 0
        while index < len(group):
            listed_limit, scan_limit = _limits(session)
            part = group[index : index + max(1, min(LEAVES_LIMIT, listed_limit // size))]
            index += len(part)
            is_full = count + len(part) > LEAVES_LIMIT or listed + size * len(part) > listed_limit
            if chunk and (len(chunk) >= scan_limit or is_full or chunk[-1][0] == partition):
                yield chunk
                chunk = []
                count = 0
                listed = 0
            chunk.append((partition, level, part))
            count += len(part)
            listed += size * len(part)
    if chunk:
        yield chunk


def _limits(session: Session) -> tuple[int, int]:
    """Return how many entries and how many partitions the next message may list."""
    if session.is_short:
        return SHORT_LISTED_COUNT, SHORT_SCAN_COUNT
    return LISTED_LIMIT, SCAN_LIMIT


def _split(session: Session, partition: int, level: int, leaves: list[int]) -> tuple[int, list[int], int]:
    """Return a level at which a node fits in a message, the nodes that make up some leaves there, and their size."""
    context = session.context
    size = max(context.engine.store.count_of(partition), session.sizes.get(partition, 0)) >> level
    down = min(PREFIX_BITS - level, (size // LISTED_LIMIT).bit_length())
    return level + down, [leaf << down | each for leaf in leaves for each in range(1 << down)], max(1, size >> down)


def _repair_parts(session: Session, parts: list[_Part], later: set[int], more: set[int]) -> Steps[None]:
    """Compare and repair the entries of some leaves."""
    context = session.context
    forest = context.forest
    engine = context.engine
    now_ms = context.port.now_ms
    multiplier = context.port.random.getrandbits(64) | 1
    requests: list[list[object]] = []
    listings: dict[int, tuple[int, list[Listed]]] = {}
    for partition, level, leaves in parts:
        listed = engine.replica.leaf_entries(partition, level, BitMap(leaves), now_ms)
        context.counters.entries_listed += len(listed)
        listings[partition] = level, listed
        counts = Counter(each[0] for each in listed)
        tags = pack_numbers("I", tags_of(listed, multiplier))
        counted = pack_numbers("I", [counts[leaf] for leaf in leaves])
        requests.append([partition, level, pack_numbers("H", leaves), counted, tags])
    message = yield Ask.of(Entries, multiplier=multiplier, partitions=requests)
    answer = unpack(Differences, message)
    later.update(unpack_numbers("I", answer.later, LEAVES_LIMIT))
    more.update(unpack_numbers("I", answer.cut_short, LEAVES_LIMIT))
    decisions = Decisions(session, later)
    watermarks = [0] * len(answer.partitions) if answer.watermarks is ABSENT else answer.watermarks
    for (partition, missing, entries, keys), watermark in zip(answer.partitions, watermarks, strict=True):
        level, listed = listings.pop(partition)
        missing_here = [listed[index] for index in unpack_numbers("I", missing, len(listed))]
        mine: Side = {each[1]: (Entry.of(each), each[6]) for each in missing_here}
        theirs = _side(entries, keys)
        if partition in session.outdated:
            changed = _discard_old(session, partition, mine, theirs)
            more.update(forest.node(partition, level, number >> 64 - level) for number in changed)
            theirs = {number: entry for number, entry in theirs.items() if number not in changed}
        decisions.decide(partition, level, mine, theirs, watermark)
    yield from _exchange_records(session, decisions)
    yield from _reconcile_large(session, decisions)


def _reconcile_large(session: Session, decisions: Decisions) -> Steps[None]:
    """Merge all large collections before the session goes on, because its end tells the peer that it is current."""
    for start in range(0, len(decisions.large), LARGE_LIMIT):
        session.require_complete()
        failed = yield MergeLarge(decisions.large[start : start + LARGE_LIMIT])
        for key in failed:
            decisions.exchange_whole(key)
        yield from _exchange_records(session, decisions)


def _discard_old(session: Session, partition: int, mine: Side, theirs: Side) -> set[int]:
    """Discard the old versions of a stale replica's differing entries, and remove those entries from ``mine``.

    Returns the fingerprints of the entries that lost only some versions.
    """
    ghosts = {number for number, (entry, key) in mine.items() if key is None and entry.time_ms >= session.keep_from_ms}
    needed = {
        number
        for number, (entry, key) in mine.items()
        if key is not None
        and number in theirs
        and _replaces(entry, session.context.engine.peek(partition, key), theirs[number][0])
    }
    keys = {number: key for number, (_, key) in mine.items() if number not in ghosts and number not in needed}
    kept, changed = session.context.discard(partition, keys, session.keep_from_ms)
    for number in keys.keys() - kept:
        del mine[number]
    return changed


def _replaces(entry: Entry, record: bytes | None, theirs: Entry) -> bool:
    """Return whether an entry is a set or delete that the peer has missed, so that it is needed however old it is.

    A later delete would have removed the peer's older value too. That proves nothing about siblings, counters and
    collections, which may have parts from before a delete that the peer has forgotten.
    """
    is_single_value = record is not None and record[KIND_AT] == VALUE
    is_overwrite = is_single_value or entry.kind == TOMBSTONE
    return is_overwrite and theirs.kind == RESIDENT and theirs.time_ms <= entry.time_ms


def _side(packed_entries: object, keys: object) -> Side:
    """Decode the peer's entries."""
    entries = unpack_entries(packed_entries)
    if not isinstance(keys, list) or len(keys) != len(entries):
        raise ValueError(f"differences: got keys {keys!r:.80}, expected one for each of {len(entries)} entries")
    for entry, key in zip(entries, keys, strict=True):
        if (type(key) is bytes) != entry.is_held:
            raise ValueError(f"differences: got {key!r:.80}, expected a key for what is held and nil for a ghost")
    return {entry.fingerprint: (entry, key) for entry, key in zip(entries, keys, strict=True)}


def _exchange_records(session: Session, decisions: Decisions) -> Steps[None]:
    """Send and request records until none are left."""
    context = session.context
    orders = decisions.orders()
    while orders or decisions.records or decisions.wanted:
        session.require_complete()
        batch = take_batch(decisions.records, context.pace.bytes_per_s)
        wanted = list(islice(decisions.wanted, WANTED_LIMIT))
        context.counters.records_sent += len(batch)
        payload = [field for _, key, record in batch for field in (key, record)]
        message = yield Ask.of(Records, payload=payload, wanted=wanted, orders=orders)
        answer = unpack(RecordsAck, message)
        orders = []
        refused = {position for position, _ in exceptions_of(message)}
        if WHOLE_GROUP in refused:
            refused = set(range(len(batch)))
        decisions.later.update(leaf for position, (leaf, _, _) in enumerate(batch) if position in refused)
        session.result.refused += len(refused)
        session.result.gained += len(batch) - len(refused)
        served = answer.served
        if type(served) is not int or not 0 <= served <= len(wanted) or (wanted and not batch and not served):
            raise ValueError(f"records: got {served!r:.40} served, expected 1 to {len(wanted)}")
        for _ in range(served):
            decisions.wanted.popleft()
        with session.context.engine.store.hooks.repairing(Repair.ANTI_ENTROPY, session.view.node_id):
            decisions.take(answer.payload)

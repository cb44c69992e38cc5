"""Pruned clocks: the merge laws hold, sums stay exact, and a full clock never blocks a write."""

from functools import reduce
from random import Random

import msgpack
import pytest

from dynacache.common.versioning import kernel
from dynacache.common.versioning.actors import FLOOR, ActorIssuer, active_since
from dynacache.common.versioning.kernel import COLLECTION, COUNTER, REGISTER, State, Version
from dynacache.common.versioning.layout import ENTRY_LIMIT, decode
from dynacache.common.versioning.pruning import PRUNE_ABOVE_ACTORS
from dynacache.core.datatypes.collections import Terms, perform
from dynacache.core.datatypes.counter import increment
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.pruning import prune
from dynacache.core.datatypes.reading import read
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections.cells import listed, make_cell
from dynacache.core.versioning.collections.pages import pages_of
from dynacache.core.versioning.collections.record import Collection, decode_collection, encode_collection
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import current
from tests.core.datatypes.replicas import BY_NAME
from tests.core.versioning.builders import NOW, context_of, put, remove

KINDS = ["value", "counter", "set", "hash", "sorted_set"]


def call(record, issuer, time, name, *arguments, expire_ms=None):
    operation = BY_NAME[name]
    return perform(
        record, b"k", operation.type_code, IMPLEMENTATIONS[operation.number], arguments,
        issuer=issuer, time=time, now_ms=NOW,
        terms=Terms(expire_ms, expire_ms or 0), random=Random(0), sorted_views=SortedViews.standalone(),
    )  # fmt: skip


def write(kind, record, issuer, time):
    """Return the records to store and to send. After writes at the times 1 to n, `value_of` is n for every kind."""
    if kind == "value":
        return packed.write(record, issuer, time, 0, 0, msgpack.packb(time), NOW)
    if kind == "counter":
        return increment(record, issuer, 1, time, 0, NOW)[:2]
    operation = ("set.add", [b"%d" % time]) if kind == "set" else (f"{kind}.increment", b"field", 1)
    performed = call(record, issuer, time, *operation)
    return performed.local, performed.replica


def value_of(kind, record):
    if kind in ("value", "counter"):
        return msgpack.unpackb(read(record, NOW).payload)
    operation = ("set.size",) if kind == "set" else (f"{kind}.increment", b"field", 0)
    return call(packed.wire(record), ActorIssuer(0), 10**6, *operation).result


def merged(*records):
    return reduce(packed.merge, [packed.wire(record) for record in records if record is not None])


def floor_of(record):
    return active_since(decode(record).context)


def restarted(kind, count):
    """Return a record written once by each of `count` processes."""
    record = None
    for time in range(1, count + 1):
        record = packed.wire(write(kind, record, ActorIssuer(time), time)[0])
    return record


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(3))
def test_pruning_among_restarts_and_late_messages_is_exact_and_keeps_the_merge_laws(kind, seed):
    random = Random(seed)
    issuers = [ActorIssuer(1000 + replica) for replica in range(3)]
    records, sent, history = [restarted(kind, 1)] * 3, [], []
    for time in range(2, 201):
        at = random.randrange(3)
        if random.random() < 0.5:
            issuers[at], records[at] = ActorIssuer(2000 + time), packed.wire(records[at])
        records[at], message = write(kind, records[at], issuers[at], time)
        sent += [message, packed.wire(records[at])]
        history.append(sent[-1])
        if records[at][3] > PRUNE_ABOVE_ACTORS:
            sent.append(packed.wire(prune(merged(*records), min(map(floor_of, records)))))
            history.append(sent[-1])
        for message in (*random.choices(sent[-6:], k=2), random.choice(sent)):
            at = random.randrange(3)
            assert packed.is_well_formed(message)
            records[at] = packed.merge(records[at], message)
    final = merged(*records)
    assert value_of(kind, final) == value_of(kind, merged(final, *random.sample(sent, 20))) == 200
    assert final[3] <= 2 * PRUNE_ABOVE_ACTORS
    assert all(len(listed(cells)) <= PRUNE_ABOVE_ACTORS for _, cells in decode_collection(final).pages.items())
    for _ in range(25):
        start = random.randrange(len(history) - 20)
        picked = random.sample(history[start : start + 20], 3)
        # The laws also hold for floors that are unsafe.
        a, b, c = [prune(each, random.randrange(start + 1)) if random.random() < 0.3 else each for each in picked]
        assert packed.same(merged(a, b), merged(b, a))
        assert packed.same(merged(merged(a, b), c), merged(a, merged(b, c)))
        assert packed.same(merged(a, b, a, b), merged(a, b))
        assert decode(merged(a, b)) == kernel.merge(decode(a), decode(b))


@pytest.mark.parametrize("kind", KINDS)
def test_a_set_or_delete_concurrent_with_pruning_supersedes_everything(kind):
    before = restarted(kind, 30)
    pruned = prune(before, floor_of(before))
    assert FLOOR in decode(pruned).context
    assert current(context_of(before), pruned)
    assert current(context_of(pruned), pruned)
    assert not read(merged(pruned, remove(before, ActorIssuer(99), 99)), NOW).found
    replaced = read(merged(pruned, put(before, ActorIssuer(99), 99, payload=b"\x00")), NOW)
    assert (replaced.payload, replaced.siblings) == (b"\x00", ())
    assert not read(merged(remove(pruned, ActorIssuer(99), 99), restarted(kind, 3)), NOW).found


@pytest.mark.parametrize("kind", ["value", "counter", "set"])
@pytest.mark.parametrize("cause", ["restarts", "evictions"])
def test_a_clock_that_protocol_1_filled_can_be_written_merged_and_deleted(kind, cause):
    dots = [((n, 1) if cause == "restarts" else (1, n), 1) for n in range(1, ENTRY_LIMIT + 1)]
    members = {}
    if kind == "set":
        members = {b"\x01%d" % n: make_cell(dot, n, b"") for n, dot in enumerate(dots)}
        versions = {dots[-1]: Version(COLLECTION, 0, 255, 0, 0, b"\x01")}
    else:
        code = COUNTER if kind == "counter" else REGISTER
        versions = {dot: Version(code, 0, n, 0, 0, b"\x01") for n, dot in enumerate(dots)}
    full = encode_collection(Collection(State(dict(dots), frozenset(), versions), pages_of(members)), 0)
    assert full[3] == ENTRY_LIMIT
    for held in (full, None):
        replica = merged(full, write(kind, held, ActorIssuer(999), 256)[1])
        assert packed.is_well_formed(packed.wire(replica))
        assert value_of(kind, replica) == value_of(kind, merged(replica, full)) == 256
        assert replica[3] <= PRUNE_ABOVE_ACTORS
        assert not read(merged(full, remove(held, ActorIssuer(999), 256, blind=True)), NOW).found


def test_an_expired_collection_still_supersedes_the_counter_that_was_deleted_before_it():
    counter = restarted("counter", 2)
    deleted = packed.delete(counter, ActorIssuer(5), 5, NOW, context_of(counter))[1]
    collection = call(deleted, ActorIssuer(6), 6, "set.add", [b"a"], expire_ms=NOW + 10).local
    assert not read(merged(packed.clean(collection, NOW + 10), counter), NOW + 20).found

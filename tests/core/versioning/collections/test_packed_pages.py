"""Packed collections and the settled fast path agree with pages and the general rules, compiled or not."""

import copy
import hashlib
import os
import subprocess
import sys
from collections import Counter
from random import Random
from unittest.mock import patch

import pytest

from dynacache.common import fast_paths
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes import reading
from dynacache.core.datatypes.collections import Terms
from dynacache.core.versioning.collections import columns
from dynacache.core.versioning.collections import record as collection_record
from dynacache.core.versioning.collections.deltas import joined
from dynacache.core.versioning.collections.packed_pages import is_packed, members_at
from dynacache.core.versioning.collections.pages import pages_of
from dynacache.core.versioning.collections.record import decode_collection, flat, held
from dynacache.core.versioning.collections.settled import settled
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.fast_merge import successor
from dynacache.core.versioning.records.horizons import with_horizon
from dynacache.errors import OutOfMemory
from tests.architecture_rules import ROOT
from tests.builds import compiled
from tests.core.storage.builders import engine_of
from tests.core.versioning.collections.calls import run
from tests.core.versioning.records.mutations import mutated

TYPES = ["set", "hash", "sorted_set", "list"]
NOW_MS = 1_700_000_000_000
SEEDS = range(int(os.environ.get("DYNACACHE_TEST_PACKED_SEEDS", "24")))


@pytest.fixture(autouse=True)
def _packing(monkeypatch):
    monkeypatch.setattr(collection_record, "packs", True)


def content(record):
    """Return all of a record but the order and the pages of its members."""
    if record is None:
        return None
    collection = decode_collection(record)
    members = dict(collection.pages.items())
    return record[:21], packed.version_prefix(record), collection.own_members, members


def draw_call(random, kind, is_uniform, count):
    """Return an operation and its arguments. The first of each type adds ``count`` members."""

    def word():
        if is_uniform and random.random() < 0.995:
            return b"%07d" % random.randrange(12 if count < 3 else 400) ** 2
        return random.choice([b"", b"\xc1", b"0", b"x" * 48, b"x" * 49, random.randbytes(random.randrange(3))])

    def value():
        return b"v" * random.choice([6_000, 17_000]) if random.random() < 0.02 / count else word()

    def span():
        return [random.randint(-3, 3), random.choice([None, -1, -9, 70, 128])]

    words, scores = [word() for _ in range(count)], sorted([random.randrange(50), random.randrange(50)])
    calls = {
        "set": {
            "add": [words], "remove": [words], "pop": [count], "contains": [words], "members": [], "random": [2],
        },
        "hash": {
            "set": [[part for each in words for part in (each, *random.choice([(1, value()), (0, b"\x05")]))]],
            "increment": [word(), 3], "remove": [words], "get": [words], "get_all": [], "fields": [],
        },
        "sorted_set": {
            "add": [[part for each in words for part in (random.randrange(200) / 2, each)]],
            "increment": [word(), 1.5], "remove_by_score": scores, "pop_min": [count], "range": span(),
            "rank": [word()], "range_by_member": [], "entries": [],
        },
        "list": {
            random.choice(["push_left", "push_right"]): [[value() for _ in words]], "pop_left": [count],
            "trim": span(), "insert": [word(), value()], "set": [-2, value()], "remove": [word(), -1],
            "range": span(), "position": [word()],
        },
    }[kind]  # fmt: skip
    name = next(iter(calls)) if random.random() < (0.8 if count > 20 else 0.3) else random.choice(list(calls))
    return f"{kind}.{name}", calls[name]


class History:
    """Three replicas of one key. Each step is also taken on the wire form, without fast paths."""

    def __init__(self, seed, counts):
        self.random, self.counts = Random(seed), counts
        self.kind, self.is_uniform = TYPES[seed % 4], seed % 3 > 0
        self.issuers = [ActorIssuer(self.random.getrandbits(60)) for _ in range(3)]
        self.copies, self.delayed, self.writer, self.time = [None] * 3, [], 1, NOW_MS << 16

    def step(self):
        random = self.random
        self.time += random.choices([0, 1, 300, 100_000_000], [30, 30, 30, 1])[0] << 16
        self.writer = random.randrange(3) if random.random() < 0.06 else self.writer
        self.copies = [each and packed.clean(each, self.time >> 16) for each in self.copies]
        sent = [record for _ in range(random.choice([1, 1, 3])) if (record := self.call())]
        if len(sent) > 1:
            sent = [joined(sent) if all(map(packed.is_partial, sent)) else packed.wire(self.copies[self.writer])]
        for record, at in [(record, at) for record in sent for at in range(3) if at != self.writer]:
            draw = random.random()
            if draw < 0.15:
                self.delayed.append((at, record))
            if draw > 0.06:
                self.deliver(at, record)
        if self.delayed and random.random() < 0.4:
            self.deliver(*self.delayed.pop(random.randrange(len(self.delayed))))
        if random.random() < 0.1 and (source := random.choice(self.copies)):
            self.deliver(random.randrange(3), packed.wire(source))

    def call(self):
        self.time += 1
        random, now_ms = self.random, self.time >> 16
        record, issuer = self.copies[self.writer], self.issuers[self.writer]
        if random.random() < 0.03:
            context = None if record else with_horizon(None, now_ms - 5_000 << 16)
            self.copies[self.writer], sent = packed.delete(record, issuer, self.time, now_ms, context, True)
            return sent
        kind = self.kind if random.random() < 0.97 else random.choice(TYPES)
        call = draw_call(random, kind, self.is_uniform, random.choice([1, 1, 1, 1, 2, 2, 3, 9, 60]))
        ttls = [Terms(), Terms(0), Terms(now_ms + 700, now_ms + 700), Terms(now_ms + 900, now_ms + 900, 900)]
        (terms,) = random.choices([*ttls, Terms(tags=(b"t",))], [70, 5, 15, 1, 1])
        options = self.time, terms, random.random() < 0.5
        with patch.object(fast_paths, "enabled", False):
            paged = flat(record) if record and is_packed(record) else record
            expected, *records = run(paged, *call, copy.copy(issuer), *options)
            view = paged and reading.read(paged, now_ms)
        result, local, sent = run(record, *call, issuer, *options)
        assert view == (record and reading.read(record, now_ms))
        assert [result, content(local), content(sent)] == [expected, *map(content, records)]
        self.counts["packed" if paged is not record else "paged"] += 1
        if local is not None:
            self.store(self.writer, local)
        return sent

    def deliver(self, at, sent):
        assert packed.is_well_formed(sent)
        record = self.copies[at]
        if record is None or not packed.is_collected(record):
            if packed.is_partial(sent):
                sent = self.copies[self.writer] and packed.wire(self.copies[self.writer])
            if sent:
                self.store(at, sent if record is None else packed.merge(record, sent))
            return
        for _ in range(2):
            self.counts["damaged, yet valid"] += self.merge(record, mutated(self.random, sent)) is not None
        direct = self.merge(record, sent)
        self.counts["general merge" if direct is None else "direct merge"] += 1
        self.counts["recreated"] += direct is not None and not packed.is_single(direct)
        general = packed.merge(record, sent)
        assert content(general) == content(packed.merge(flat(record), sent))
        self.store(at, direct or general)

    def merge(self, record, sent):
        merged = successor(record, sent)
        if merged is not None:
            assert packed.is_well_formed(sent)
            assert content(merged) == content(packed.merge(flat(record), sent))
        return merged

    def store(self, at, record):
        self.copies[at] = stored = held(record) if at else record  # the first is a node without a compiler
        pages = decode_collection(stored).pages
        recounted = pages_of(dict(pages.items()))
        assert (pages.count, pages.digest) == (recounted.count, recounted.digest)
        assert pages.oldest <= recounted.oldest
        assert content(stored) == content(record)


@patch.object(collection_record, "packs", True)
def digest_of_histories():
    counts, digest = Counter(), hashlib.sha256()
    for seed in SEEDS:
        history = History(seed, counts)
        for _ in range(50):
            history.step()
            digest.update(b"".join(filter(None, history.copies)))
    digest.update(repr(counts).encode())
    assert len(counts) == 6
    assert min(counts.values()) > 20, counts
    return digest.hexdigest()


@pytest.fixture(scope="module")
def digest():
    return digest_of_histories()


def test_packed_edits_merges_and_reads_equal_the_general_ones(digest):
    assert digest != hashlib.sha256().hexdigest()


@pytest.mark.slow
def test_both_builds_store_the_same_bytes(digest):
    compiled(columns.__name__)
    command = [sys.executable, "-c", f"import {__name__} as tests; print(tests.digest_of_histories())"]
    environment = os.environ | {"DYNACACHE_COMPILED": "0"}
    assert subprocess.check_output(command, cwd=ROOT, env=environment, text=True).strip() == digest


def ids_added_singly(name, count):
    record, issuer = None, ActorIssuer(1)
    for at, number in enumerate(Random(0).sample(range(10**6, 10**7), count)):
        record = held(run(record, name, [[b"%d" % number]], issuer, NOW_MS + 60_007 * at << 16)[1])
    return record


@pytest.mark.parametrize(("name", "most_bytes"), [("set.add", 1_400), ("list.push_left", 1_900)])
def test_ids_take_few_bytes_also_at_a_new_replica(name, most_bytes):
    assert len(ids_added_singly(name, 100)) < most_bytes
    largest = ids_added_singly(name, 128)
    assert len(held(packed.wire(largest))) == len(largest)


def test_a_list_capped_at_the_limit_keeps_its_form():
    record, issuer = ids_added_singly("list.push_left", 129), ActorIssuer(1)
    for at, (length, packs) in enumerate([(128, False), (120, False), (100, True)]):
        record = held(run(record, "list.trim", [0, length], issuer, (2 * NOW_MS << 16) + at)[1])
        assert is_packed(record) == packs


def test_a_full_store_accepts_a_removal_that_grows_the_clock():
    engine, record = engine_of(eviction="noeviction"), ids_added_singly("list.push_left", 20)
    engine.put(0, b"k", record)
    engine.budget.limit_bytes = engine.budget.used_bytes
    with pytest.raises(OutOfMemory):
        engine.put(0, b"k", run(record, "list.push_left", [[b"1"]], ActorIssuer(2), 2 * NOW_MS << 16)[1])
    _, popped, _ = run(record, "list.pop_left", [1], ActorIssuer(2), 2 * NOW_MS << 16)
    assert len(popped) > len(record)
    engine.put(0, b"k", popped)
    assert engine.peek(0, b"k") == popped


def test_a_full_store_accepts_such_removals_in_one_transaction():
    engine, record = engine_of(eviction="noeviction"), ids_added_singly("list.push_left", 20)
    for key in (b"a", b"b"):
        engine.put(0, key, record)
    engine.budget.limit_bytes = engine.budget.used_bytes
    _, popped, _ = run(record, "list.pop_left", [1], ActorIssuer(2), 2 * NOW_MS << 16)
    assert len(popped) > len(record)
    with engine.admission.at_once(0, [(b"a", popped), (b"b", popped)]):
        for key in (b"a", b"b"):
            engine.put(0, key, popped)
    assert engine.peek(0, b"a") == engine.peek(0, b"b") == popped


def test_a_full_store_refuses_an_addition_that_comes_with_a_removal():
    engine, record = engine_of(eviction="noeviction"), ids_added_singly("list.push_left", 20)
    engine.put(0, b"k", record)
    engine.budget.limit_bytes = engine.budget.used_bytes
    issuer, time = ActorIssuer(2), 2 * NOW_MS << 16
    _, changed, _ = run(record, "list.pop_left", [2], issuer, time)
    _, changed, _ = run(changed, "list.push_left", [[bytes(10_000)]], issuer, time + 1)
    assert is_packed(changed)
    with pytest.raises(OutOfMemory):
        engine.put(0, b"k", changed)
    with pytest.raises(OutOfMemory):
        engine.admission.reserve(0, [(b"k", changed)])


def test_a_replica_that_receives_a_delete_and_a_new_collection_together_is_settled():
    issuer, time = ActorIssuer(1), NOW_MS << 16
    _, record, first = run(None, "set.add", [[b"old"]], issuer, time)
    record, _ = packed.delete(record, issuer, time + 1, NOW_MS, None, True)
    _, record, second = run(record, "set.add", [[b"new"]], issuer, time + 2)
    assert settled(record).member_actor(issuer)
    _, _, delta = run(record, "set.add", [[b"next"]], issuer, time + 3)
    assert successor(packed.merge(held(first), second), delta)


def test_a_packed_record_from_outside_is_refused_and_a_damaged_one_only_raises():
    record, random, outcomes = packed.strip_local(ids_added_singly("list.push_left", 20)), Random(0), Counter()
    start = members_at(record) + 1
    assert not packed.is_well_formed(record)
    for _ in range(1_500):
        damaged = record[:start] + mutated(random, record[start:])
        assert not packed.is_well_formed(damaged)
        try:
            run(damaged, *draw_call(random, "list", True, 1), ActorIssuer(1), 2 * NOW_MS << 16)
            outcomes[bool(flat(damaged))] += 1
        except (ValueError, TypeError, LookupError, ArithmeticError, AttributeError):
            outcomes[False] += 1
    assert min(outcomes[True], outcomes[False]) > 10


@pytest.mark.parametrize("width", [0, 1, 3, columns.WIDTH_LIMIT])
def test_a_column_behaves_as_a_list(width):
    random, model, column = Random(width), [], []
    for step in range(400):
        items = [bytes(random.choices(b"\0\1\xff", [40, 2, 1], k=width + (step == 300))) for _ in range(3)]
        assert columns.index_of(column, items[0]) == (model.index(items[0]) if items[0] in model else -1)
        start = random.randint(0, len(model))
        stop = min(len(model), start + random.randrange(4))
        model[start:stop] = items = items[: random.randrange(4)]
        column = columns.spliced(column, start, stop, items)
        assert columns.between(column, 0, len(column)) == list(column) == model

"""A counter's first record is built and validated as the general path does it."""

from itertools import product
from random import Random
from unittest.mock import patch

from dynacache import fast_paths
from dynacache.datatypes.counter import increment
from dynacache.versioning.actors import ActorIssuer
from dynacache.versioning.records import packed
from dynacache.versioning.records.first_cell import is_first_cell
from tests.versioning.records.mutations import mutated

NOW_MS = 1_700_000_000_000
OPTIONS = ("history_unknown", "persist", "ttl_yields", "spares_expired")


def first_increments():
    issuer = ActorIssuer(1)
    cases = product((0, 1, -(2**63), 2**63 - 1), (0, NOW_MS - 1, NOW_MS + 9), product((False, True), repeat=4))
    return [
        increment(None, issuer, delta, NOW_MS << 16 | 7, expire_ms, NOW_MS, **dict(zip(OPTIONS, flags, strict=True)))
        for delta, expire_ms, flags in cases
    ]


def test_the_record_is_that_of_the_general_path():
    with patch.object(fast_paths, "enabled", False):
        expected = first_increments()
    assert first_increments() == expected
    assert all(is_first_cell(sent) for _, sent, _ in expected)


def test_a_damaged_record_is_accepted_only_if_it_is_well_formed():
    random = Random(1)
    damaged = [mutated(random, sent) for _, sent, _ in first_increments() for _ in range(50)]
    accepted = list(filter(is_first_cell, damaged))
    assert 0 < len(accepted) < len(damaged) / 2
    assert all(map(packed.is_well_formed, accepted))
    assert not any(map(is_first_cell, (None, "text", [], b"", accepted[0][:9], accepted[0] + b"\0")))

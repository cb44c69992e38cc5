"""An addition is applied directly only if its transaction would need no read."""

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.additions import count, takes_additions
from dynacache.core.datatypes.counter import increment
from dynacache.core.versioning.collections.record import held
from tests.core.versioning.collections.calls import run

NOW_MS = 1_700_000_000_000
TIME = NOW_MS << 16


def test_only_a_marked_ttl_is_extended_and_none_is_shortened():
    issuer = ActorIssuer(1)
    unmarked, marked = [increment(None, issuer, 1, TIME, NOW_MS + 50, NOW_MS, each)[0] for each in (False, True)]
    assert count(unmarked, issuer, 1, TIME + 1, None, NOW_MS)
    assert count(marked, issuer, 1, TIME + 1, NOW_MS + 60, NOW_MS)
    assert count(unmarked, issuer, 1, TIME + 1, NOW_MS + 60, NOW_MS) is None
    assert count(marked, issuer, 1, TIME + 1, NOW_MS + 40, NOW_MS) is None
    assert count(marked, issuer, 1, TIME + 1, None, NOW_MS + 50) is None


@pytest.mark.parametrize("delta", [True, 0.5, None, "1", 2**63, -(2**63)])
def test_an_unusual_increment_is_declined(delta):
    issuer = ActorIssuer(1)
    assert count(increment(None, issuer, -5, TIME, 0, NOW_MS)[0], issuer, delta, TIME + 1, None, NOW_MS) is None


def test_only_a_live_collection_of_this_process_takes_additions():
    issuer = ActorIssuer(1)
    record = held(run(None, "set.add", [[b"a"]], issuer, TIME)[1])
    assert takes_additions(record, issuer, NOW_MS)
    assert not takes_additions(record, ActorIssuer(2), NOW_MS)
    assert not takes_additions(increment(None, issuer, 1, TIME, 0, NOW_MS)[0], issuer, NOW_MS)
    assert count(record, issuer, 1, TIME + 1, None, NOW_MS) is None

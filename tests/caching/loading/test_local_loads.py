"""Callers share loads while the cache is down. The test steps each call by hand, so it decides their order."""

import pytest

from dynacache import InvalidRequest
from tests.caching.loading.outage import LOADS, WAITS, Outage, advance


@pytest.fixture
def outage():
    return Outage()


@pytest.fixture
def calls(outage):
    calls = [outage.call() for _ in range(4)]
    assert list(map(advance, calls)) == [LOADS, WAITS, WAITS, WAITS]
    return calls


def test_callers_share_the_first_load_that_begins_after_they_arrive(outage, calls):
    assert advance(outage.call("another key")) == LOADS
    assert advance(calls[0], ["old"]) == ["old"]
    assert [advance(calls[1]), advance(calls[2])] == [LOADS, WAITS]
    advance(calls[1], ["new"]).append("changed by its caller")
    advance(calls[2]).append("changed by its caller")
    assert advance(calls[3]) == ["new"]
    assert not outage.local_loads


def test_all_load_after_a_failure(calls):
    with pytest.raises(KeyError):
        calls[0].throw(KeyError())
    assert list(map(advance, calls[1:])) == [LOADS] * 3


def test_one_takes_over_from_a_cancelled_caller(calls):
    with pytest.raises(KeyboardInterrupt):
        calls[0].throw(KeyboardInterrupt())
    assert list(map(advance, calls[1:])) == [LOADS, WAITS, WAITS]


def test_a_loader_that_hangs_is_waited_for_only_once(outage, calls):
    outage.time_s += 61
    assert [advance(calls[1]), advance(outage.call())] == [LOADS, LOADS]


def test_a_result_that_cannot_be_stored_is_not_shared_and_is_logged_once(outage, calls):
    advance(calls[0], object())
    assert list(map(advance, calls[1:])) == [LOADS] * 3
    advance(calls[1], object())
    (warning,) = [each for each in outage.warnings if "not cached" in each]
    assert "report, of type object" in warning
    assert "serializer" in warning


def test_a_strict_call_checks_its_result_without_the_cache(outage):
    call = outage.call(strict=True)
    advance(call)
    with pytest.raises(InvalidRequest, match="cannot store this object: the type object needs a serializer"):
        advance(call, object())

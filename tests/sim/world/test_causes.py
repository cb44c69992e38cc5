"""Causes: one within another, and the one from before again, whatever happened."""

import pytest

from sim.recording.history import StoreCause
from sim.world.causes import During


class _Observer:
    cause = StoreCause.PUT


def _merge(observer: _Observer, seen: list[StoreCause]) -> None:
    with During(observer, StoreCause.MERGE):
        with During(observer, StoreCause.EXPIRE):
            seen.append(observer.cause)
        seen.append(observer.cause)
        raise KeyError


def test_a_cause_holds_for_as_long_as_it_is_meant_to() -> None:
    observer, seen = _Observer(), list[StoreCause]()
    with pytest.raises(KeyError):
        _merge(observer, seen)
    assert [*seen, observer.cause] == [StoreCause.EXPIRE, StoreCause.MERGE, StoreCause.PUT]

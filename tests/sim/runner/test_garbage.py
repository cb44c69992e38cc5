"""Garbage is collected after a run, and not during it."""

import gc
import weakref

import pytest

from sim.runner.garbage import collected_after


class _Ring:
    """Something that only the collector can free."""

    def __init__(self) -> None:
        self.itself = self


def _broken_run(left: "list[weakref.ref[_Ring]]") -> None:
    with collected_after():
        assert not gc.isenabled()
        left.append(weakref.ref(_Ring()))
        assert left[0]() is not None
        raise KeyError


def test_what_a_run_leaves_is_collected_however_it_ends() -> None:
    left: list[weakref.ref[_Ring]] = []
    with pytest.raises(KeyError):
        _broken_run(left)
    assert left[0]() is None
    assert gc.isenabled()
    assert gc.get_freeze_count() == 0

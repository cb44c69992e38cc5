from types import SimpleNamespace
from typing import Any, cast

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.messages import WRITE
from dynacache.errors import InvalidRequest
from sim.recording.history import HINT, StoreCause
from sim.world.heap import Heap
from sim.world.observer import Observer
from sim.world.recorder import Recorder


def observer() -> Observer:
    node = SimpleNamespace(local=SimpleNamespace(issuer=ActorIssuer(7)), turn=SimpleNamespace(now_ms=1_000))
    return Observer("a", cast(Any, node), Recorder(Heap()))


def _change_and_refuse(reported: Observer) -> None:
    reported.changed("", b"k", b"2", StoreCause.PUT)
    raise InvalidRequest("too large")


def test_each_place_has_a_history_of_its_own() -> None:
    reported = observer()
    reported.changed("", b"k", b"1", StoreCause.PUT)
    reported.changed(HINT, b"k", b"2", StoreCause.MERGE)
    reported.changed("", b"k", b"3", StoreCause.PUT)
    reported.changed("", b"other", None, StoreCause.REMOVE)
    reported.lost()
    events = [(event.place, event.before, event.after) for event in reported.recorder.store_events]
    assert events[:3] == [("", None, b"1"), (HINT, None, b"2"), ("", b"1", b"3")]
    assert sorted(events[3:]) == [("", b"3", None), (HINT, b"2", None)]
    assert reported.held == {}


def test_a_refused_write_is_never_recorded() -> None:
    reported = observer()
    reported.changed("", b"k", b"1", StoreCause.PUT)
    with pytest.raises(InvalidRequest), reported.unless_refused(b"k"):
        _change_and_refuse(reported)
    assert reported.held == {("", b"k"): b"1"}
    assert len(reported.recorder.store_events) == 1


def test_catalogue_entries_are_recorded() -> None:
    reported = observer()
    reported.catalogued(b"Nx", 5, b"v")
    (event,) = reported.recorder.catalogue
    assert (event.name, event.stamp, event.value, event.node_id, event.incarnation) == (b"Nx", 5, b"v", "a", 7)


@pytest.mark.parametrize(("options", "count"), [((), 0), ((False, True), 0), ((False, False, 5), 0), ((True,), 1)])
def test_a_write_with_other_options_is_no_batch(options, count):
    """A confirmed read repair carries a single key of a batch, which I18 allows."""
    reported = observer()
    with reported.writing((WRITE, 1, 0, 0, 100, None, [], *options)):
        pass
    assert len(reported.recorder.batches) == count

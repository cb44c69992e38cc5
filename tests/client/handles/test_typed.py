"""Every type has its handle, on whatever makes calls."""

from dynacache.client.handles.base import Handle
from dynacache.client.handles.typed import Typed
from dynacache.common.datatypes.operations import TYPE_NAMES
from tests.client.handles.cores import Cores


def test_every_type_has_a_handle(cache: Cores) -> None:
    makers = [name for name in vars(Typed) if not name.startswith("_")]
    handles = [getattr(cache, name)("k") for name in makers]
    assert all(isinstance(handle, Handle) for handle in handles)
    assert {handle.type_name for handle in handles} == {*TYPE_NAMES.values(), "counter"}
    assert repr(cache.set_of("k")) == "SetOf('k')"

"""The route that shows the size and the first members of a collection, however large it is."""

from collections.abc import Callable, Generator, Mapping
from typing import Any, Final

from dynacache.client.handles.bitmaps import Bitmap
from dynacache.client.handles.hashes import Hash
from dynacache.client.handles.hyperloglogs import HyperLogLog
from dynacache.client.handles.lists import List
from dynacache.client.handles.sets import SetOf
from dynacache.client.handles.sorted_sets import SortedSet
from dynacache.errors import InvalidRequest
from dynacache.server.gateway.http.api.arguments import INTEGER, KEY, VALUE, Field
from dynacache.server.gateway.http.api.operations import Invocation, endpoint, success_schema, success_with
from dynacache.server.gateway.http.api.values import shown
from dynacache.server.gateway.http.messages import Response
from dynacache.server.gateway.http.steps import Steps

MEMBERS_SHOWN: Final = 20

_Options = Mapping[str, Any]
_Preview = tuple[int, Any]
"""The size, and the members."""


class _FirstPage:
    """Runs the calls of a handle, and ends a scan after its first page."""

    def __init__(self, call: Invocation) -> None:
        self.requests = call.requests
        self.execute = call.execute
        self._run = call.run

    def execute_pages(self, next_page: Callable[[], Generator[Any, None, Any]]) -> Steps[Any]:
        steps = next_page()
        while True:
            try:
                calls = next(steps)
            except StopIteration as end:
                return end.value[:MEMBERS_SHOWN]
            yield from self._run(calls)


def _set(handle: Any, options: _Options) -> Steps[_Preview]:
    members = yield from handle.scan(count=MEMBERS_SHOWN, **options)
    return (yield from handle.size(**options)), members


def _hash(handle: Any, options: _Options) -> Steps[_Preview]:
    size, entries = yield from _set(handle, options)
    return size, dict(entries)


def _sequence(handle: Any, options: _Options) -> Steps[_Preview]:
    members = yield from handle.range(0, MEMBERS_SHOWN, **options)
    return (yield from handle.size(**options)), members


def _bitmap(handle: Any, options: _Options) -> Steps[_Preview]:
    offsets = yield from handle.positions(0, MEMBERS_SHOWN, **options)
    return (yield from handle.count(**options)), offsets


def _hyperloglog(handle: Any, options: _Options) -> Steps[_Preview]:
    return (yield from handle.count(**options)), None


_TYPES: Final[dict[str, tuple[Any, Callable[[Any, _Options], Steps[_Preview]]]]] = {
    "set": (SetOf, _set),
    "hash": (Hash, _hash),
    "list": (List, _sequence),
    "sorted_set": (SortedSet, _sequence),
    "bitmap": (Bitmap, _bitmap),
    "hyperloglog": (HyperLogLog, _hyperloglog),
}


def _type(given: Any, name: str) -> str:
    if not isinstance(given, str) or given not in _TYPES:
        raise InvalidRequest(f"{name}: got {shown(given)}, expected one of {', '.join(_TYPES)}")
    return given


def _preview(call: Invocation) -> Steps[Response]:
    handle, read = _TYPES[call.arguments["type"]]
    size, members = yield from read(handle(_FirstPage(call), call.arguments["key"]), call.options)
    return (yield from success_with("members", members, size=size))


ENDPOINTS: Final = (
    endpoint(
        "GET",
        "/preview",
        f"Get the size of a collection and its first {MEMBERS_SHOWN} members",
        _preview,
        {"key": KEY, "type": Field({"enum": list(_TYPES)}, _type)},
        {},
        success_schema(members=VALUE.schema, size=INTEGER.schema),
        is_read=True,
        prefix="/api/v1",
    ),
)

"""Routes for collections, generated from the client's handles.

``cache.hash("cart").set("tea", 2)`` becomes a POST of ``{"key": "cart", "field": "tea", "value": 2}`` to ``hash/set``.
"""

import inspect
import json
from collections.abc import Mapping
from typing import Any, Final, cast, get_args, get_origin

from dynacache.client.handles.base import Handle, Writing
from dynacache.client.handles.hashes import Hash
from dynacache.client.handles.hyperloglogs import HyperLogLog
from dynacache.client.handles.lists import List
from dynacache.client.handles.sets import SetOf
from dynacache.client.handles.sorted_sets import SortedSet
from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.core.runtime.sorting import sorted_in_slices
from dynacache.server.gateway.http.api.arguments import (
    BOOLEAN,
    INTEGER,
    KEY,
    MEMBER,
    NUMBER,
    TAGS,
    TTL,
    VALUE,
    Field,
    list_of,
    map_of,
)
from dynacache.server.gateway.http.api.operations import Invocation, endpoint, remove_key, success_schema, success_with
from dynacache.server.gateway.http.api.rendering import InParts
from dynacache.server.gateway.http.endpoints import Endpoint
from dynacache.server.gateway.http.messages import Response
from dynacache.server.gateway.http.steps import Steps

_METHODS: Final[dict[type[Handle[Any]], tuple[str, str]]] = {
    SetOf: ("members contains size", "add remove pop"),
    Hash: ("get get_all size", "set set_many remove increment"),
    List: ("range size", "push_left push_right pop_left pop_right trim"),
    SortedSet: ("score rank range range_by_score size", "add increment remove pop_min pop_max"),
    HyperLogLog: ("count", "add"),
}
"""The reads and the writes of each type."""
_FIELDS: Final = {
    "value": VALUE,
    "values": list_of(VALUE, ITEMS_LIMIT),
    **dict.fromkeys(("member", "field"), MEMBER),
    **dict.fromkeys(("members", "fields", "items"), list_of(MEMBER, ITEMS_LIMIT)),
    **dict.fromkeys(("by", "score", "minimum", "maximum"), NUMBER),
    **dict.fromkeys(("start", "stop", "offset", "count"), INTEGER),
}
"""By the name of the parameter."""
_NOTHING: Final = object()
_SORTED_AT_ONCE: Final = 1024
_AS_TEXT: Final = json.JSONEncoder(default=repr).encode


def _field(parameter: inspect.Parameter) -> Field:
    if get_origin(parameter.annotation) is Mapping:
        return map_of(VALUE)
    return BOOLEAN if parameter.annotation is bool else _FIELDS[parameter.name]


def _remove_fields(call: Invocation) -> Steps[object]:
    """Remove the fields that a request sets, or the whole hash if their names were in a body that was not kept."""
    arguments = call.arguments
    fields = [arguments["field"]] if "field" in arguments else list(arguments.get("values", ()))
    if not fields:
        return remove_key(call)
    return cast(Steps[object], Hash(cast(Any, call), arguments["key"]).remove(*fields, **call.options))


def _route(handle: type[Handle[Any]], name: str, is_read: bool) -> Endpoint:
    method = getattr(handle, name)
    _, *parameters, options = inspect.signature(method).parameters.values()
    default = {each.name: _NOTHING for each in parameters if each.name == "default"}
    variadic = next((each.name for each in parameters if each.kind is each.VAR_POSITIONAL), "")
    required = {"key": KEY} | {each.name: _field(each) for each in parameters if each.default is each.empty}
    optional = {each.name: _field(each) for each in parameters if each.name not in required | default}
    if Writing in get_args(options.annotation):
        optional |= {"ttl": TTL, "tags": TAGS}

    def perform(call: Invocation) -> Steps[Response]:
        target = handle(cast(Any, call), call.arguments.pop("key"))
        items = call.arguments.pop(variadic, ())
        if "ttl" in optional:
            call.arguments.setdefault("ttl", None)  # the client would refuse a long timeout without it
        steps = method(target, *items, **call.arguments, **default, **call.options)
        del items
        call.arguments.clear()  # parsed values take far more memory than the call's
        result = yield from steps
        if isinstance(result, set) or (type(result) is InParts and result.kind is set):
            result = yield from sorted_in_slices(
                result, key=_AS_TEXT, slice_count=_SORTED_AT_ONCE, pause=lambda _: None
            )
        found = {"found": result is not _NOTHING} if default else {}
        return (yield from success_with("result", None if result is _NOTHING else result, **found))

    path = f"/{handle.type_name}/{name}".replace("_", "-")
    summary = " ".join(method.__doc__.split()).replace("``", "`").partition(". ")[0].rstrip(".")
    summary = summary.removesuffix(", or `default`")
    response = success_schema(result=VALUE.schema, **({"found": BOOLEAN.schema} if default else {}))
    removal = _remove_fields if handle is Hash and name in ("set", "set_many") else None
    return endpoint("POST", path, summary, perform, required, optional, response, is_read=is_read, removal=removal)


ENDPOINTS: Final = tuple(
    _route(handle, name, name in reads.split())
    for handle, (reads, writes) in _METHODS.items()
    for name in f"{reads} {writes}".split()
)

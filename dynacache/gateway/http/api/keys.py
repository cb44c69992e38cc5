"""Routes for plain values, counters and invalidation."""

import math
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

import attrs
from starlette.responses import Response

from dynacache.client.calls import Call
from dynacache.client.many import raise_failed
from dynacache.client.options import level_of
from dynacache.client.results import Fetched, read_expiry
from dynacache.entropy import wall_ms_now
from dynacache.errors import ConditionFailed, DynacacheError, InvalidContext, InvalidRequest, LevelNotAvailable
from dynacache.gateway.http.api.arguments import BOOLEAN, ENCODING, INTEGER, KEY, KEYS, PATTERN, TAGS, TTL, VALUE
from dynacache.gateway.http.api.conditions import etag, is_modified, write_condition
from dynacache.gateway.http.api.operations import (
    Invocation,
    endpoint,
    json_content,
    object_schema,
    success,
    success_schema,
)
from dynacache.gateway.http.api.values import key_to_json, parse_json, to_json
from dynacache.gateway.http.endpoints import Endpoint, json_response
from dynacache.gateway.http.problems import Problem, problem_of
from dynacache.types import Level, MissReason

BATCH_LIMIT_BYTES: Final = 16 * 1024 * 1024
"""The stored size of the entries that one batch get returns."""
_BATCH_STEP: Final = 32
_BINARY: Final = "application/octet-stream"


def _timestamp(seconds: float | None) -> str | None:
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _entry(key: bytes, fetched: Fetched) -> dict[str, Any]:
    return {
        "key": key_to_json(key),
        **to_json("value", fetched.value),
        "ttl": None if fetched.ttl is None else math.ceil(fetched.ttl),
        "last_updated": _timestamp(fetched.last_updated),
        "created_at": _timestamp(fetched.created_at),
        "version": (fetched.version or b"").hex(),
        **({"tags": [key_to_json(tag) for tag in fetched.tags if tag]} if fetched.tags else {}),
        **({"type": fetched.type} if fetched.type else {}),
    }


def _miss(key: bytes, fetched: Fetched) -> dict[str, Any]:
    reason = MissReason.UNKNOWN if fetched.miss_reason is None else fetched.miss_reason
    return {"key": key_to_json(key), "reason": reason.name.lower()}


async def _get(call: Invocation) -> Response:
    key = call.arguments["key"]
    fetched = await call.cache.fetch(key, **call.options)
    if not fetched.found:
        raise Problem(404, "KeyNotFound", "the key has no value", **_miss(key, fetched))
    headers = etag(fetched.version)
    if not is_modified(call.request.headers, fetched.version or b""):
        return Response(None, 304, headers)
    accept = call.request.headers.get("accept", "").lower()
    if _BINARY not in accept or "application/json" in accept:
        return json_response(_entry(key, fetched), headers=headers)
    if not isinstance(fetched.value, str | bytes):
        raise Problem(406, "WrongType", f"only bytes and strings can be read as {_BINARY}")
    data = fetched.value if isinstance(fetched.value, bytes) else fetched.value.encode(errors="surrogatepass")
    return Response(data, 200, headers, _BINARY)


async def _get_many(call: Invocation) -> Response:
    keys = list(dict.fromkeys(call.arguments["keys"]))
    reads = [call.cache.requests.fetch(key, **call.options) for key in keys]
    found, missing, size_bytes = [], [], 0
    for start in range(0, len(keys), _BATCH_STEP):
        step = slice(start, start + _BATCH_STEP)
        await call.cache.run(reads[step])
        for key, read in zip(keys[step], reads[step], strict=True):
            fetched = read.result(wall_ms_now())
            size_bytes += len(fetched.value) if isinstance(fetched.value, str | bytes) else fetched.size_bytes or 0
            if size_bytes > BATCH_LIMIT_BYTES:
                raise InvalidRequest(f"keys: their values exceed {BATCH_LIMIT_BYTES} bytes; ask for fewer at a time")
            if fetched.found:
                found.append(_entry(key, fetched))
            else:
                missing.append(_miss(key, fetched))
    return json_response({"found": found, "missing": missing})


async def _write(call: Invocation, write: Call[Any], condition: Mapping[str, Any]) -> Any:
    """Run a write. Raises ConditionFailed if its condition does not hold."""
    try:
        written = await call.cache.carry(write)
    except InvalidContext as error:
        raise ConditionFailed(f"If-Match: {error}") from error
    if "only_if_absent" in condition and not written:
        raise ConditionFailed("If-None-Match: the key exists")
    if condition and not written:
        raise ConditionFailed(f"If-Match: the key {'has changed' if 'version' in condition else 'does not exist'}")
    return written


async def _set(call: Invocation) -> Response:
    condition = write_condition(call.request.headers)
    write = call.cache.requests.set(**call.arguments, **condition, **call.options, receipt=True)
    written = await _write(call, write, condition)
    assert write.reply is not None
    return success(etag(written.version), expires_at=_timestamp(read_expiry(write.reply)))


async def _put(call: Invocation) -> Response:
    body = await call.request.body()
    media_type = call.request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if media_type == "application/json":
        call.arguments["value"] = parse_json(body)
    elif media_type == "text/plain":
        try:
            call.arguments["value"] = body.decode()
        except UnicodeDecodeError:
            raise InvalidRequest(f"the body is not UTF-8; send other data as {_BINARY}") from None
    else:
        call.arguments["value"] = body
    return await _set(call)


async def _delete(call: Invocation) -> Response:
    key, condition = call.arguments["key"], write_condition(call.request.headers)
    if "only_if_absent" in condition:
        raise InvalidRequest("If-None-Match: does not apply to a delete")
    if condition.pop("only_if_present", False):
        options = {**call.options, "level": call.options["level"] or "quorum"}
        try:
            exists = await call.cache.exists(key, **options)
        except DynacacheError as error:
            raise problem_of(error, is_write=False) from error
        if not exists:
            raise ConditionFailed("If-Match: the key does not exist")
    deleted = await _write(call, call.cache.requests.delete(key, **condition, **call.options), condition)
    return success(deleted=bool(deleted))


async def _invalidate(call: Invocation) -> Response:
    if not call.arguments:
        raise InvalidRequest("expected at least one of keys, tags and pattern")
    requests, given = call.cache.requests, call.arguments
    if given.keys() != {"keys"} and level_of(call.options["level"]) == Level.STRONG:
        raise LevelNotAvailable("level strong can invalidate only keys; use strict_quorum for tags and patterns")
    writes: list[Call[Any]] = [requests.delete(key, **call.options) for key in given.get("keys", ())]
    writes += [requests.invalidate_tag(tag, **call.options) for tag in given.get("tags", ())]
    if "pattern" in given:
        writes.append(requests.invalidate_pattern(given["pattern"], **call.options))
    await call.cache.run(writes)
    try:
        raise_failed(writes)
    except DynacacheError as error:
        is_partial = any(write.error is None for write in writes)
        raise problem_of(error, is_write=True, is_partial=is_partial) from error
    return success()


async def _increment(call: Invocation) -> Response:
    return success(**to_json("value", await call.cache.increment(**call.arguments, **call.options)))


async def _touch(call: Invocation) -> Response:
    return success(found=await call.cache.touch(**call.arguments, **call.options))


_TIME: Final = {"type": ["string", "null"], "format": "date-time"}
_ENTRY: Final = object_schema(
    {
        "key": KEY.schema,
        "value": VALUE.schema,
        "ttl": {"type": ["integer", "null"], "description": "Remaining seconds, rounded up; null for no expiry."},
        "last_updated": _TIME,
        "created_at": _TIME,
        "version": {"type": "string"},
    },
    encoding=ENCODING.schema,
    tags=TAGS.schema,
    type={"type": "string", "description": "The type of a collection, whose value is null here."},
)
_MISS: Final = object_schema({"key": KEY.schema, "reason": {"enum": [reason.name.lower() for reason in MissReason]}})
_BATCH: Final = object_schema(
    {"found": {"type": "array", "items": _ENTRY}, "missing": {"type": "array", "items": _MISS}}
)
_STORED: Final = success_schema(expires_at=_TIME)
_KEY: Final = {"key": KEY}
_SET_OPTIONS: Final = {"ttl": TTL, "sliding": BOOLEAN, "tags": TAGS}


def _described(route: Endpoint, **changes: Any) -> Endpoint:
    """Change the description of a route."""
    assert route.operation is not None
    return attrs.evolve(route, operation={**route.operation, **changes})


def _key_routes(path: str) -> list[Endpoint]:
    binary = {_BINARY: {"schema": {"type": "string", "format": "binary"}}}
    version = {"ETag": {"schema": {"type": "string"}}}
    found = {"description": "The entry, or its bytes.", "headers": version, "content": json_content(_ENTRY) | binary}
    any_value = json_content(VALUE.schema) | {"text/plain": {"schema": {"type": "string"}}} | binary
    return [
        _described(
            endpoint("GET", path, "Get a value", _get, _KEY, {}, _ENTRY, is_conditional=True),
            responses={"200": found, "304": {"description": "The key still has that version."}},
        ),
        _described(
            endpoint(
                "PUT", path, "Set a key to the request body", _put, _KEY, _SET_OPTIONS, _STORED, is_conditional=True
            ),
            requestBody={"content": any_value},
        ),
        endpoint(
            "DELETE",
            path,
            "Delete a key",
            _delete,
            _KEY,
            {},
            success_schema(deleted=BOOLEAN.schema),
            is_conditional=True,
        ),
    ]


_SET: Final = endpoint(
    "POST", "", "Set a value", _set, {**_KEY, "value": VALUE}, _SET_OPTIONS, _STORED, is_conditional=True
)

ENDPOINTS: Final = (
    _SET,
    attrs.evolve(_SET, path=f"{_SET.path}/", operation=None),
    *_key_routes("/{key:path}"),
    *_key_routes(""),
    endpoint("POST", "/batch-get", "Get several values", _get_many, {"keys": KEYS}, {}, _BATCH, is_read=True),
    endpoint(
        "POST",
        "/invalidate",
        "Invalidate keys, tags or a pattern",
        _invalidate,
        {},
        {"keys": KEYS, "tags": TAGS, "pattern": PATTERN},
        success_schema(),
    ),
    endpoint(
        "POST",
        "/increment",
        "Add to a counter",
        _increment,
        _KEY,
        {"delta": INTEGER, "ttl": TTL, "ttl_on_create": BOOLEAN},
        success_schema(value={"type": ["number", "object"]}),
    ),
    endpoint("POST", "/touch", "Change a TTL", _touch, {**_KEY, "ttl": TTL}, {}, success_schema(found=BOOLEAN.schema)),
)

"""The OpenAPI description, assembled from the endpoints."""

import functools
import re
from collections.abc import Sequence
from typing import Any, Final

from dynacache.core.security.rules import NO_KEYS, READ, Rule
from dynacache.server.gateway.http import problems
from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.messages import JSON, Request, Response, json_bytes

_KEY: Final = """\
`?key=` works in place of a key in the path. In a query, `+` means a space, so write a plus sign as `%2B`.

In JSON, a key or tag that is not UTF-8 is written as `{"$bytes": BASE64}`.
"""
_VALUE: Final = """\
Any JSON value. Integers beyond 64 bits are kept. Numbers with a fraction or an exponent are 64-bit floats.

With `Accept: application/octet-stream`, anything but bytes or a string gets status 406. To receive such values as JSON
instead, send `Accept: application/octet-stream, application/json;q=0.5`.

If JSON cannot express a value, the response has `"encoding": "extended"` beside it, and the value uses these forms at
any depth. To write such a value, send the same field with it.

| Python | Extended encoding |
|---|---|
| `bytes` | `{"$bytes": "AAE="}` |
| Infinity, NaN | `{"$float": "inf"}` |
| `Decimal`, `UUID` | `{"$decimal": "1.10"}`, `{"$uuid": "..."}` |
| `datetime`, `date`, `time` | `{"$datetime": ...}`, `{"$date": ...}`, `{"$time": ...}` in ISO 8601 |
| `timedelta` | `{"$timedelta": "1.5"}` in seconds |
| `set`, `frozenset` | `{"$set": [1, 2]}` |
| A dict with other keys than strings, or one that looks like these forms | `{"$map": [[1, "one"]]}` |
| A pickle, a custom serializer's output, or what the node cannot decompress | `{"$opaque": REASON}`, read-only |
"""
_PROBLEM: Final = {
    "description": "An error, as an RFC 9457 problem document.",
    "content": {problems.MEDIA_TYPE: {"schema": problems.SCHEMA}},
}


def describing(endpoints: Sequence[Endpoint]) -> Endpoint:
    """Return the route that serves the description of these routes."""

    @functools.cache
    def body(has_secret: bool) -> bytes:
        return json_bytes(_document(endpoints, has_secret)) + b"\n"

    def handle(gateway: Gateway, request: Request) -> Response:
        return Response([body(bool(gateway.secrets))], JSON)

    return Endpoint("GET", "/openapi.json", handle, rule=Rule(READ, NO_KEYS))


def _document(endpoints: Sequence[Endpoint], has_secret: bool) -> dict[str, Any]:
    paths: dict[str, dict[str, Any]] = {}
    for endpoint in endpoints:
        if endpoint.operation is not None:
            path = endpoint.path.replace(":path}", "}")
            method = endpoint.method.lower()
            paths.setdefault(path, {})[method] = {
                "operationId": "_".join([method, *re.findall(r"\w+", path.removeprefix("/api/v1"))]),
                **endpoint.operation,
                "responses": {**endpoint.operation["responses"], "default": {"$ref": "#/components/responses/Problem"}},
                "security": [{"bearer": []}] if has_secret and not endpoint.public else [],
            }
    return {
        "openapi": "3.1.0",
        "info": {"title": "dynacache", "version": "1", "description": "/cache is short for /api/v1/cache."},
        "paths": paths,
        "components": {
            "schemas": {"Key": {"description": _KEY}, "Value": {"description": _VALUE}},
            "responses": {"Problem": _PROBLEM},
            "securitySchemes": {"bearer": {"type": "http", "scheme": "bearer"}},
        },
    }

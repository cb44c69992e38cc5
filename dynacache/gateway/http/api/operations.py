"""Makes an `Endpoint` from a function, the fields of its arguments and the schema of its response."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import attrs
from starlette.requests import Request
from starlette.responses import Response

from dynacache.client.io.asynchronous.client import AsyncNamespace
from dynacache.gateway.http.api.arguments import COMMON, ENCODING, Field, read_arguments
from dynacache.gateway.http.api.conditions import CONDITIONS, check_conditions
from dynacache.gateway.http.endpoints import Endpoint, Gateway, json_response
from dynacache.security.rules import NO_KEYS, READ, Rule

PREFIX: Final = "/api/v1/cache"


@attrs.frozen
class Invocation:
    """A parsed request."""

    request: Request
    cache: AsyncNamespace
    arguments: dict[str, Any]
    """Those of the route itself that were given."""
    options: dict[str, Any]
    """The ``level`` and ``timeout``, as the client takes them."""
    gateway: Gateway


def success(headers: Mapping[str, str] | None = None, /, **members: object) -> Response:
    """Return the response to a write."""
    return json_response({"status": "success", **members}, headers=headers)


def object_schema(required: Mapping[str, Any], **optional: Any) -> dict[str, Any]:
    """Return the schema of an object with exactly these members."""
    properties = {**required, **optional}
    return {"type": "object", "required": list(required), "properties": properties, "additionalProperties": False}


def json_content(schema: Mapping[str, Any]) -> dict[str, Any]:
    """Return the OpenAPI description of a JSON body."""
    return {"application/json": {"schema": schema}}


def success_schema(**required: Any) -> dict[str, Any]:
    """Return the schema of `success` with these members."""
    return object_schema({"status": {"const": "success"}, **required}, encoding=ENCODING.schema)


def endpoint(
    method: str,
    path: str,
    summary: str,
    perform: Callable[[Invocation], Awaitable[Response]],
    required: Mapping[str, Field],
    optional: Mapping[str, Field],
    response: Mapping[str, Any],
    *,
    is_read: bool = False,
    is_conditional: bool = False,
    prefix: str = PREFIX,
) -> Endpoint:
    """Return a route under a prefix. Only a POST has arguments in its body.

    ``is_conditional``: ``perform`` evaluates the conditional headers, which other routes refuse.
    """
    fields = {**required, **optional, **COMMON}
    if any(field.holds_values for field in fields.values()):
        fields["encoding"] = ENCODING

    async def handle(gateway: Gateway, request: Request) -> Response:
        check_conditions(request.headers, is_conditional=is_conditional)
        arguments = read_arguments(request, await request.body() if method == "POST" else None, fields, required)
        _ = gateway.node  # raises at once if the node has not joined, where the client would wait
        cache = gateway.client.namespace(arguments.pop("namespace", ""))
        options = {"level": arguments.pop("consistency_level", None), "timeout": arguments.pop("timeout", None)}
        return await perform(Invocation(request, cache, arguments, options, gateway))

    operation: dict[str, Any] = {
        "summary": summary,
        "parameters": [],
        "responses": {"200": {"description": "Success.", "content": json_content(response)}},
    }
    if method == "POST":
        schema = object_schema({}, **{name: field.schema for name, field in fields.items()})
        operation["requestBody"] = {"required": True, "content": json_content({**schema, "required": list(required)})}
    else:
        operation["parameters"] = [
            {
                "name": name,
                "in": "path" if f"{{{name}:" in path else "query",
                "required": name in required,
                "schema": _as_text(field.schema),
            }
            for name, field in fields.items()
        ]
    if is_conditional:
        operation["parameters"] += [{"name": name, "in": "header", "schema": {"type": "string"}} for name in CONDITIONS]
    return Endpoint(method, prefix + path, handle, operation, is_read=is_read, rule=Rule(READ, NO_KEYS))


def _as_text(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    """A URL has percent-encoding instead of ``$bytes``, the second alternative."""
    if "items" in schema:
        return {**schema, "items": _as_text(schema["items"])}
    text: Mapping[str, Any] = schema.get("anyOf", [schema])[0]
    return text

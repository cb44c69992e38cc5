"""The route that shows what each node stores for a key, as `dynacache explain` does."""

from typing import Final

from dynacache.common.namespaces.names import DEFAULT, ZERO, qualify
from dynacache.core.observability.explanation import COLUMNS, explain_key, is_strong
from dynacache.core.security.rules import NO_KEYS, READ, Rule
from dynacache.server.gateway.http.api.arguments import COMMON, KEY, read_arguments
from dynacache.server.gateway.http.api.operations import json_content, object_schema
from dynacache.server.gateway.http.api.values import key_to_json
from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.members import ask_members, present_members
from dynacache.server.gateway.http.messages import Request, Response, json_response
from dynacache.server.gateway.http.steps import Steps

_FIELDS: Final = {"key": KEY, "namespace": COMMON["namespace"]}
_WHERE_KEYS_ARE: Final = {
    DEFAULT: "This is the default namespace. Redis database 0 is colocated, so its keys are in namespace 0.",
    ZERO: "Redis database 0 is not colocated, so its keys are in the default namespace. Leave the namespace empty.",
}
"""By the namespace that was asked for, if Redis database 0 is the other one."""


def _explain(gateway: Gateway, request: Request) -> Steps[Response]:
    arguments = yield from read_arguments(request, _FIELDS, ["key"])
    response: Response = yield _explained(gateway, arguments["key"], arguments.get("namespace", ""))
    return response


async def _explained(gateway: Gateway, key: bytes, namespace: str) -> Response:
    placement = await gateway.client.namespace(namespace).owners(key)
    asked = [] if is_strong(placement) else present_members(gateway.node.reports.status())
    reports, errors = await ask_members(gateway, asked, "explain", qualify(namespace, key))
    found = explain_key(placement, gateway.node.members.table, dict(sorted(reports.items())), errors)
    is_elsewhere = namespace != gateway.node.namespaces.database_zero
    return json_response(
        {
            "key": key_to_json(key),
            "partition": found.partition,
            "owners": found.owners,
            "unanswered": found.unanswered if reports else [],  # this node always answers, unless it refuses the key
            "verdict": found.verdict,
            "replicas": [dict(zip(COLUMNS, row, strict=True)) for row in found.rows],
            "siblings": found.siblings,
            "notes": [] if is_strong(placement) else [*found.notes, found.miss_note],
            "namespace_note": _WHERE_KEYS_ARE.get(namespace) if is_elsewhere else None,
        }
    )


_TEXT: Final = {"type": "string"}
_SCHEMA: Final = object_schema(
    {
        "key": KEY.schema,
        "partition": {"type": "integer"},
        "owners": {"type": "array", "items": _TEXT},
        "unanswered": {"type": "array", "items": _TEXT, "description": "The owners that did not answer."},
        "verdict": _TEXT,
        "replicas": {"type": "array", "items": object_schema(dict.fromkeys(COLUMNS, _TEXT))},
        "siblings": {"type": "integer", "description": "The number of concurrent values, or 0 without a conflict."},
        "notes": {"type": "array", "items": _TEXT},
        "namespace_note": {"type": ["string", "null"], "description": "Where Redis's keys are, if not here."},
    }
)
_OPERATION: Final = {
    "summary": "Describe what each node stores for a key",
    "parameters": [
        {"name": "key", "in": "query", "required": True, "schema": {"type": "string", "minLength": 1}},
        {"name": "namespace", "in": "query", "schema": COMMON["namespace"].schema},
    ],
    "responses": {"200": {"description": "Text for people.", "content": json_content(_SCHEMA)}},
}

ENDPOINTS: Final = (Endpoint("GET", "/api/v1/explain", _explain, _OPERATION, rule=Rule(READ, NO_KEYS)),)

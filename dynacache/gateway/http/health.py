"""Liveness and readiness probes."""

from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response

from dynacache.errors import NotReady
from dynacache.gateway.http.endpoints import Endpoint, Gateway, json_response

__all__ = ["ENDPOINTS"]


async def _healthz(gateway: Gateway, request: Request) -> Response:
    return json_response({"status": "alive"})


async def _readyz(gateway: Gateway, request: Request) -> Response:
    report = gateway.node.reports.ready()
    if not report["ready"]:
        raise NotReady(report["reason"])
    return json_response({"status": "ready", "warming_partitions": report["warming_partitions"]})


def _operation(summary: str) -> dict[str, Any]:
    content = {"application/json": {"schema": {"type": "object", "required": ["status"]}}}
    return {"summary": summary, "responses": {"200": {"description": "It is.", "content": content}}}


ENDPOINTS: Final = (
    Endpoint("GET", "/healthz", _healthz, _operation("Check that the process is alive"), public=True),
    Endpoint("GET", "/readyz", _readyz, _operation("Check that the node is serving requests"), public=True),
)

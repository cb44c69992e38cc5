"""Liveness and readiness probes."""

from collections.abc import Coroutine, Mapping
from typing import Any, Final
from urllib.parse import parse_qsl

from dynacache.common.parsing import parse_bool
from dynacache.core.observability.restart_gate import why_incomplete, why_siblings_incomplete
from dynacache.errors import InvalidRequest, NotReady
from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.members import ask_members, present_members
from dynacache.server.gateway.http.messages import Request, Response, json_response


def _healthz(gateway: Gateway, request: Request) -> Response:
    return json_response({"status": "alive"})


def _readyz(gateway: Gateway, request: Request) -> Response | Coroutine[Any, Any, Response]:
    report = gateway.node.reports.ready()
    if not report["ready"]:
        raise NotReady(report["reason"])
    query = dict(parse_qsl(request.target.partition(b"?")[2].decode(), True))
    complete, recovered, majority, excuse_stopped = (
        parse_bool(query.get(name, "false") or "true", name, InvalidRequest)
        for name in ("complete", "recovered", "majority", "excuse_stopped")
    )
    if majority and gateway.node.links.is_isolated:
        is_excused = excuse_stopped and gateway.node.reports.neighbors.has_majority_of_running()
        if not is_excused:
            raise NotReady("this node is isolated: it reaches only a minority of the ring")
    if complete or recovered:
        if reason := why_incomplete(report, excuses_absent=not complete):
            raise NotReady(reason)
        if "siblings" in report:
            return _check_siblings(gateway, report, excuses_absent=not complete)
    return _passed(report)


async def _check_siblings(gateway: Gateway, own: Mapping[str, Any], *, excuses_absent: bool) -> Response:
    members = present_members(gateway.node.reports.status())
    reports, _ = await ask_members(gateway, [each for each in members if each["node"] in own["siblings"]], "ready")
    if reason := why_siblings_incomplete(own, reports, excuses_absent=excuses_absent):
        raise NotReady(reason)
    return _passed(own)


def _passed(report: Mapping[str, Any]) -> Response:
    return json_response({"status": "ready", "warming_partitions": report["warming_partitions"]})


_COMPLETE: Final = {
    "name": "complete",
    "in": "query",
    "description": "Also require that the node has received all its data.",
    "schema": {"type": "boolean"},
}
_RECOVERED: Final = {
    **_COMPLETE,
    "name": "recovered",
    "description": "Like `complete`, but the node does not wait for a minority that is down.",
}
_MAJORITY: Final = {
    **_COMPLETE,
    "name": "majority",
    "description": "Also require that the node reaches at least half of the ring, itself included.",
}
_EXCUSE_STOPPED: Final = {
    **_COMPLETE,
    "name": "excuse_stopped",
    "description": "With `majority`, also accept over half of the members that have not been stopped cleanly.",
}


def _operation(summary: str, **more: object) -> dict[str, Any]:
    content = {"application/json": {"schema": {"type": "object", "required": ["status"]}}}
    return {"summary": summary, "responses": {"200": {"description": "It is.", "content": content}}, **more}


ENDPOINTS: Final = (
    Endpoint("GET", "/healthz", _healthz, _operation("Check that the process is alive"), public=True),
    Endpoint(
        "GET",
        "/readyz",
        _readyz,
        _operation(
            "Check that the node is serving requests",
            description="`complete` and `recovered` cover every worker of the machine, and wait for peers to reach it.",
            parameters=[_COMPLETE, _RECOVERED, _MAJORITY, _EXCUSE_STOPPED],
        ),
        public=True,
    ),
)

"""Requests a report from every member of the cluster."""

from collections.abc import Mapping
from typing import Any, Final

import trio

from dynacache.common.parsing import bracket_ipv6
from dynacache.errors import DynacacheError
from dynacache.server.gateway.http.endpoints import Gateway

REPORT_TIMEOUT_S: Final = 1.0
_FORMER_PLACES: Final = ("left", "removed")

_Report = Mapping[str, Any]


def present_members(status: _Report) -> list[_Report]:
    """Return the members in a status report that have neither left nor been removed."""
    present = (member for member in status["members"] if member["place"] not in _FORMER_PLACES)
    return sorted(present, key=lambda member: member["node"])


async def ask_members(
    gateway: Gateway, members: list[_Report], topic: str, argument: Any = None
) -> tuple[dict[str, _Report], dict[str, str]]:
    """Ask the members at once, except those to which this node has no link. Return reports and errors by name."""
    reports: dict[str, _Report] = {}
    errors: dict[str, str] = {}

    async def ask(node: str, address: str) -> None:
        try:
            reports[node] = await gateway.client.report(topic, argument, address=address, timeout=REPORT_TIMEOUT_S)
        except DynacacheError as error:
            errors[node] = str(error.with_traceback(None)).removeprefix(f"{node}: ")

    async with trio.open_nursery() as nursery:
        for member in members:
            if member["linked"]:
                nursery.start_soon(ask, member["node"], bracket_ipv6(member["address"]))
            else:
                state = "unreachable" if member["state"] == "alive" else member["state"]
                errors[member["node"]] = f"{state}, not contacted"
    return reports, errors

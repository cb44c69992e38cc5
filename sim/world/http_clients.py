"""Clients that reach the cluster as HTTP's do: through one node, which routes their requests.

A first attempt goes to the client's own node, on a connection that the node treats as HTTP's. A retry is routed by the
client's core, because that is what the gateway does. So are pipelines and scans, which HTTP does not have in this form.
"""

import attrs

from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.errors import DynacacheError
from dynacache.types import MEMBER_STOPPING

from ..recording.history import OperationKind
from ..workload.operations import Operation
from .clients import Link, SimClient
from .ports import HTTP_PORT
from .running import Running


@attrs.define(eq=False, repr=False)
class HttpClient(SimClient):
    """It moves on to the next node when its own does not answer."""

    _gateways: list[Endpoint] = attrs.field(init=False)
    """Its own comes first."""
    _closing: set[Link] = attrs.field(init=False, factory=set)
    """The links to stopping nodes, which answer with ``Connection: close`` and get no further request."""

    def __attrs_post_init__(self) -> None:
        """Choose a node."""
        super().__attrs_post_init__()
        self._gateways = [Endpoint((host, HTTP_PORT)) for host, _ in self.seeds]

    def _attempt(self, running: Running) -> None:
        gateway = self._gateways[running.operation.arguments.get("gateway", 0) % len(self._gateways)]
        if running.call.attempts or running.scan is not None or self._links.get(gateway) in self._closing:
            super()._attempt(running)
        else:
            self._submit(running, gateway)

    def _ended(self, running: Running, error: DynacacheError | None) -> None:
        if error is not None and running.call.endpoint is self._gateways[0]:
            self._gateways.append(self._gateways.pop(0))
        super()._ended(running, error)

    def _conclude(self, running: Running) -> None:
        super()._conclude(running)
        write = running.operation
        if "read_at" in write.arguments:
            self.recorder.coverage["a write through HTTP was read at once through another node"] += 1
            arguments = {"level": 1, "full": False, "gateway": write.arguments["read_at"]}
            self.start(Operation(write.number + 1, write.at_s, write.client, OperationKind.GET, write.key, arguments))

    def _learn(self, link: Link, greeted: bool = False) -> None:
        if link.endpoint in self._gateways:
            _, states = link.protocol.topology or (None, {})
            if isinstance(states, dict) and MEMBER_STOPPING in states.values():
                self._closing.add(link)
            link.protocol.topology = None
        else:
            super()._learn(link, greeted)

"""The interfaces between the repair cores and their node, which ``node.services.repair_port`` implements.

Packages of one rank cannot import each other. These also let a core be tested against a small fake.
"""

from collections.abc import Callable, Mapping
from random import Random
from typing import Protocol

from dynacache.common.placement.placement import Placement
from dynacache.core.events import ConnectionId, Message
from dynacache.types import NodeId


class Waiter(Protocol):
    """Waits for one reply. Exactly one of its methods is called, once, and never before ``ask`` returns."""

    def answered(self, message: Message) -> None:
        """Receive the whole reply message. Its fields are not validated yet."""
        ...

    def failed(self) -> None:
        """No reply will come: the link closed, the request timed out, or the member tables differed and were merged."""
        ...


class RepairPort(Protocol):
    """The node as repair sees it. Values are those of the current turn."""

    @property
    def node_id(self) -> NodeId: ...

    @property
    def random(self) -> Random: ...

    @property
    def now_s(self) -> float:
        """Monotonic seconds."""
        ...

    @property
    def now_ms(self) -> int:
        """The hybrid clock in milliseconds."""
        ...

    @property
    def hybrid(self) -> int:
        """The hybrid clock's 64-bit timestamp."""
        ...

    @property
    def digest(self) -> int:
        """The placement digest of our member table."""
        ...

    @property
    def placement(self) -> Placement: ...

    @property
    def load(self) -> float:
        """The client load, from 0 (idle) to 1 (saturated)."""
        ...

    @property
    def operations_per_s(self) -> float:
        """The recent rate of reads and writes, as a coordinator or as a replica."""
        ...

    def is_up(self, node_id: NodeId) -> bool:
        """Return whether a peer is connected."""
        ...

    def ask(self, node_id: NodeId, request: Message, waiter: Waiter, timeout_ms: int) -> None:
        """Send an ``unnumbered`` request on a peer's bulk link. Without one, fail in the next turn."""
        ...

    def call_soon(self, work: Callable[[], None]) -> None:
        """Call ``work`` in the next turn, which starts at once. It may be dropped, so ``tick`` must do the same."""
        ...

    def reply(self, connection: ConnectionId, message: Message) -> None: ...

    def note(self, event: str, level: str = "info", **fields: object) -> None:
        """Emit an event for logs and traces."""
        ...


class Handler(Protocol):
    """Serves one kind of message from a peer that has our member table."""

    def __call__(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Raises IndexError, TypeError, ValueError or a DynacacheError for a malformed message."""
        ...


class Core(Protocol):
    """A repair core, as the node drives it."""

    @property
    def handlers(self) -> Mapping[int, Handler]:
        """The handler of each request kind that this core answers."""
        ...

    def tick(self) -> None:
        """Do what is due. Called at least every half second, and at ``next_due_s``."""
        ...

    def next_due_s(self) -> float:
        """Return the monotonic time of the next task, or infinity."""
        ...

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Adopt a new placement."""
        ...

    def statistics(self) -> Mapping[str, object]:
        """Return counters and gauges by name."""
        ...

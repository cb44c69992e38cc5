"""What a node needs from the process that runs it, beyond the inputs of a turn."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

import attrs

from dynacache.core.events import ConnectionId
from dynacache.core.observability.activity import Activity
from dynacache.core.runtime.bugs import BugLog


@attrs.frozen(kw_only=True)
class Environment:
    """The server fills in every field. The defaults suit a node without sockets, as in the simulator."""

    raises_bugs: bool = True
    """Whether an unexpected exception leaves ``Node.handle``, instead of ending only its request."""
    bugs: BugLog = attrs.field(factory=BugLog)
    cpu_s: Callable[[], float] = lambda: 0.0
    """Returns the CPU time used so far, which limits Lua scripts and anti-entropy."""
    cpu_wait_s: Callable[[], float] = lambda: 0.0
    """Returns the time spent waiting for a CPU so far. With ``cpu_s``, it shows whether the node is busy."""
    awaited_requests: Callable[[], Iterable[tuple[ConnectionId, int]]] = tuple
    """Returns the connection and id of each request for which a connection waits or holds buffer memory."""
    describe_caller: Callable[[ConnectionId], Mapping[str, str]] = lambda connection: {}
    """Returns the log fields that identify the sender of an admin command."""
    statistics: Callable[[], Mapping[str, float]] = dict
    """Returns the statistics of the event loop and its connections."""
    report_topics: Mapping[str, Callable[[], dict[str, Any]]] = attrs.field(factory=dict)
    """The reports that need the server's measurements."""
    activity: Activity = attrs.field(factory=Activity)
    """The figures of each namespace. The server adds requests and errors, and the node all others."""

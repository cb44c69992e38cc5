"""Clients of ``memory://simulated``, which use the current simulated cluster, or else an in-process node.

Applications create their clients at import, and each test has a cluster of its own. So whenever the cluster changes,
such a client drops its connections and all that it has learned. The simulator is above this module, and calls `switch`.
"""

import logging
import threading
import weakref
from typing import Any, Final, Protocol, cast

import attrs

from dynacache.client.io.host import Host, host_of
from dynacache.client.settings import Settings

_NAME: Final = "simulated"
URL: Final = f"memory://{_NAME}"

_LOG: Final = logging.getLogger("dynacache")


class Cluster(Protocol):
    """A simulated cluster."""

    def place(self, settings: Settings, *, is_async: bool) -> Settings:
        """Give a client a host on the simulated network, and return its settings there."""


class Follower(Protocol):
    """A client of the URL."""

    def _leave_cluster(self) -> None:
        """Close the connections, while the cluster still runs."""

    def _enter_cluster(self, route: "Route") -> None:
        """Use the route's new settings from the next call on."""


@attrs.define(eq=False)
class _Current:
    cluster: Cluster | None = None


_current: Final = _Current()
_routes: Final[weakref.WeakKeyDictionary[Follower, "Route"]] = weakref.WeakKeyDictionary()


class Route:
    """One client's way to the current cluster."""

    def __init__(self, given: Settings, *, is_async: bool) -> None:
        self.lock = threading.RLock()
        self.host = cast(Host, _CurrentHost(self))
        """For the objects that outlive a cluster, such as namespaces and locks."""
        self._given = given
        self._is_async = is_async
        self._placed: Settings | None = None

    @classmethod
    def of(cls, settings: Settings, *, is_async: bool) -> "Route | None":
        """Return the route of a new client, or None if it has another URL."""
        return cls(settings, is_async=is_async) if settings.memory == _NAME else None

    @property
    def settings(self) -> Settings:
        """The client's settings in the current cluster."""
        with self.lock:
            if self._placed is None:
                cluster = _current.cluster
                self._placed = self._given if cluster is None else cluster.place(self._given, is_async=self._is_async)
            return self._placed

    def follow(self, client: Follower) -> None:
        """Move a client whenever the cluster changes."""
        _routes[client] = self


class _CurrentHost:
    def __init__(self, route: Route) -> None:
        self._route = route

    def monotonic(self) -> float:
        """Callers keep this function, so it must look up the host each time."""
        return host_of(self._route.settings).monotonic()

    def new_id(self) -> bytes:
        """As `monotonic`."""
        return host_of(self._route.settings).new_id()

    wall = None

    def __getattr__(self, name: str) -> Any:
        return getattr(host_of(self._route.settings), name)


def switch(cluster: Cluster | None) -> None:
    """Lead the URL to a cluster, or with None back to the in-process node."""
    if cluster is _current.cluster:
        return
    routes = dict(_routes)
    for client in routes:
        try:
            client._leave_cluster()
        except Exception as error:  # a write-behind queue, in a cluster that a test has left broken
            _LOG.warning("a client of %s could not finish its work: %r", URL, error)
    _current.cluster = cluster
    for client, route in routes.items():
        route._placed = None
        client._enter_cluster(route)


def release(cluster: Cluster) -> None:
    """Lead the URL away from a cluster that is closing."""
    if cluster is _current.cluster:
        switch(None)

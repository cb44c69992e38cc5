"""The state of one process on a machine: exactly what a crash drops.

Each process has a new incarnation, and each handshake a new nonce. Both are drawn by name and number.
"""

from collections.abc import Callable

import attrs

from dynacache.common import features
from dynacache.common.wire.handshake import NONCE_BYTES, Acceptor, Initiator
from dynacache.core.cluster.bootstrap.core import REJOIN_WAIT_S, Bootstrap
from dynacache.core.cluster.bootstrap.rejoin import NodeAcceptor
from dynacache.core.node import Node
from dynacache.types import Role

from ..scenario.draws import Draws
from .admitting import Admitting
from .connections import Connections
from .counts import follow
from .network import Address
from .observed import observe
from .observer import Observer
from .peering import Peering
from .recorder import Recorder
from .redis_listener import RedisListener
from .repairs import observe_repairs


@attrs.frozen
class Settings:
    """What all processes of one machine share."""

    name: str
    index: int
    address: Address
    zone: str
    founders: int | None
    seeds: tuple[Address, ...]
    partition_count: int
    replication_factor: int
    secret: str | None
    peer_high_water_bytes: int
    prepare: Callable[[Node], None] = lambda _: None
    """Called with each node that was made."""
    supported_version: Callable[[str], int] = lambda _: features.NEWEST_VERSION
    """Returns the highest protocol version of a machine's release."""
    has_redis: bool = False
    has_admission: bool = False
    has_direct_writes: bool = True
    has_compiled_loop: bool = True


@attrs.define(eq=False, repr=False)
class Hellos:
    """Creates one process's handshakes, with its current cluster id."""

    settings: Settings
    draws: Draws
    bootstrap: Bootstrap
    _nonces: int = 0

    def acceptor(self) -> Acceptor:
        """Return the handshake of an incoming stream."""
        return NodeAcceptor(self.bootstrap, self.settings.secret, self._nonce(), lambda: None)

    def initiator(self, role: Role) -> Initiator:
        """Return the handshake of an outgoing stream."""
        return Initiator(role, self.bootstrap.cluster_id, self.settings.name, self.settings.secret, self._nonce())

    def _nonce(self) -> bytes:
        self._nonces += 1
        stream = self.draws.stream("nonce", self.settings.name, self.bootstrap.incarnation, self._nonces)
        return b"".join(stream.bits().to_bytes(8, "big") for _ in range(NONCE_BYTES // 8))


@attrs.define(eq=False, repr=False)
class Process:
    """One process, from its start to its exit."""

    incarnation: int
    bootstrap: Bootstrap
    hellos: "Hellos"
    connections: Connections
    peering: Peering
    node: Node | None = None
    observer: Observer | None = None
    wake_s: float = float("inf")
    """When the core is woken; no later than its deadline."""
    due_s: float = 0.0
    """The core's deadline after its last turn or call."""
    bootstrap_wake_s: float = float("-inf")
    is_asked_to_stop: bool = False
    stopping: bool = False
    """The wait for other owners is over, and the process takes no more connections."""
    digest: int = 0
    redis: RedisListener | None = None
    admitting: Admitting | None = None

    def begin(self, node: Node, recorder: Recorder) -> None:
        """Install the node, with its observer, counts and admission control."""
        self.node = node
        self.observer = observe(self.hellos.settings.name, node, recorder)
        observe_repairs(self.hellos.settings.name, node, recorder)
        self.observer.counts = follow(node)
        if self.hellos.settings.has_admission:
            self.admitting = Admitting(node, self.connections, recorder)
            if self.redis is not None:
                self.redis.shared.is_crowded = self.admitting.is_crowded


def bootstrap_of(settings: Settings, incarnation: int) -> Bootstrap:
    """Return the bootstrap machine of a process that starts now."""
    host, port = settings.address
    return Bootstrap(
        node_id=settings.name,
        incarnation=incarnation,
        host=host,
        port=port,
        zone=settings.zone,
        founders=settings.founders,
        seeds=settings.seeds,
        partition_count=settings.partition_count,
        replication_factor=settings.replication_factor,
        rejoin_wait_s=REJOIN_WAIT_S,
        supported_version=settings.supported_version(settings.name),
    )

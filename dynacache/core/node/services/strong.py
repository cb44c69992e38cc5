"""Connects ``core.strong`` to a node: builds its parts, routes requests to them, and guards changes of mode."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

from dynacache.common.namespaces.names import namespace_of
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import HOLDS, INVALIDATE, LOCK, PAXOS, PAXOS_STATUS, SCAN
from dynacache.common.wire.replies import Done
from dynacache.common.wire.requests import LEVEL_AT, field_of
from dynacache.common.wire.rows import build
from dynacache.config import Config
from dynacache.core.coordinator.dispatch.dispatcher import Handler
from dynacache.core.coordinator.request.forward import Forwarder
from dynacache.core.coordinator.request.routing import Router
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.coordinator.transaction.programs import Programs
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.node.catalogue.invalidate import parse_invalidation
from dynacache.core.node.peers.members import Members
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.node.services.namespace_check import TIMEOUT_MS, NamespaceCheck
from dynacache.core.runtime.durable_tables import DurableTables
from dynacache.core.storage.engine import Engine
from dynacache.core.strong.acceptor import Acceptor
from dynacache.core.strong.configuration import Configuration
from dynacache.core.strong.group import Group
from dynacache.core.strong.proposer import Proposer
from dynacache.core.strong.reclamation import Reclamation
from dynacache.core.strong.reconfiguration import Reconfiguration
from dynacache.core.strong.service import Finished, Service, unsupported
from dynacache.errors import DynacacheError, InvalidRequest


class Strong:
    """Strong namespaces and locks on one node. It does nothing until they are first used in the cluster."""

    def __init__(
        self,
        config: Config,
        incarnation: int,
        durable: DurableTables,
        members: Members,
        router: Router,
        forwarder: Forwarder,
        peer_requests: PeerRequests,
        engine: Engine,
        random: Random,
        programs: Programs,
    ) -> None:
        self.namespace_check = NamespaceCheck(members, peer_requests, engine)
        self.namespaces: Namespaces = members.namespaces
        settings = config.coordination
        acceptor = _load_acceptor(members, incarnation, durable)
        memory_bytes = config.memory.limit_bytes or config.storage.limit_bytes
        limit_bytes = max(1, int(memory_bytes * config.memory.strong_share))
        self.group = Group(
            turn=members.turn,
            cluster=members.cluster,
            in_flight=forwarder.in_flight,
            table=lambda: members.table,
            acceptor=acceptor,
            incarnation=incarnation,
            limit_bytes=limit_bytes,
            lifetime_ms=int(settings.operation_id_lifetime_s * 1000),
        )
        self.proposer = Proposer(self.group, random, settings.pending_limit)
        self.reconfiguration = Reconfiguration(self.group, self.proposer)
        self.reclamation = Reclamation(self.group, lambda: self.reconfiguration.is_leading)
        self.service = Service(
            group=self.group,
            proposer=self.proposer,
            settings=settings,
            router=router,
            forwarder=forwarder,
            key_order=forwarder.key_order,
            programs=programs,
        )
        self._configuration_epoch = 0
        self.group.changed.append(self._follow_configuration)
        if acceptor.configuration is not None:
            acceptor.forgotten_ms = milliseconds(incarnation)
            self.group.wake()

    def _follow_configuration(self) -> None:
        """An acceptor knows what was reclaimed only since its configuration began. Nothing precedes the first."""
        acceptor = self.group.acceptor
        configuration = self.group.configuration
        if configuration is None or configuration.epoch == self._configuration_epoch:
            return
        self._configuration_epoch = configuration.epoch
        is_member = configuration.member(acceptor.node_id, acceptor.generation) is not None
        if configuration.epoch > 1 or not is_member:
            acceptor.forgotten_ms = max(acceptor.forgotten_ms, self.group.turn.now_ms)

    def client_handlers(self, scan: Handler, invalidate: Handler) -> dict[int, Handler]:
        """Return the handlers for requests without a key of their own, given those for other namespaces."""

        def serve_scan(ticket: Ticket) -> None:
            prefix = field_of(ticket.message, "prefix")
            may_name_namespace = type(prefix) is bytes and len(prefix) > 2
            if may_name_namespace and self.namespaces.named(namespace_of(prefix)).is_strong:
                self.service.scan(ticket.connection, ticket.message)
            else:
                scan(ticket)

        def serve_invalidate(ticket: Ticket) -> None:
            name = field_of(ticket.message, "namespace")
            if type(name) is bytes and name:
                self.namespaces.require_known()
                if self.namespaces.named(name.decode(errors="replace")).is_strong:
                    self._invalidate(ticket.connection, ticket.message)
                    return
            invalidate(ticket)

        return {LOCK: self.service.lock, SCAN: serve_scan, INVALIDATE: serve_invalidate}

    def peer_handlers(self) -> dict[int, Callable[..., None]]:
        """Return the handlers for requests from peers."""
        return {
            PAXOS: lambda connection, peer, message, now: self.group.serve(connection, message),
            PAXOS_STATUS: lambda connection, peer, message, now: self.group.take_status(peer.node_id, message),
            HOLDS: lambda connection, peer, message, now: self.namespace_check.serve(connection, message),
        }

    def _invalidate(self, connection: ConnectionId, message: Message) -> None:
        turn = self.group.turn
        request_id = message[1]
        level_at = LEVEL_AT[INVALIDATE]
        without_level = (*message[:level_at], 0, *message[level_at + 1 :])  # levels have no effect here
        request = parse_invalidation(without_level, self.service.settings)
        if request.kind == TAG:
            raise unsupported("tags")

        def finished(error: DynacacheError | None) -> None:
            if error is None:
                turn.effects.send(connection, build(Done, rid=request_id, applied=True))
            else:
                turn.fail(connection, request_id, error)

        pattern = request.argument or None  # a flush has none
        self.service.clear(request.namespace.decode(), pattern, request.timeout_ms // 2, finished)

    # Changes of mode

    def before_creating(self, name: str, finished: Finished) -> None:
        """Check that no member holds a key of a namespace, and that the acceptors work."""
        probe = partial(self.service.probe, TIMEOUT_MS)
        self.namespace_check.check(
            name,
            subject="mode: strong",
            refusal=_not_empty_error(name),
            finished=finished,
            extra_check=probe,
        )

    def before_leaving(self, name: str, finished: Finished) -> None:
        """Check that a strong namespace has no key."""
        self.service.require_empty(name, TIMEOUT_MS, _not_empty_error(name), finished)

    def before_dropping(self, name: str, finished: Finished) -> None:
        """Delete the keys of a strong namespace."""
        self.service.clear(name, None, TIMEOUT_MS // 2, finished)

    # Reports

    def held(self) -> dict[str, tuple[int, int]]:
        """Return the keys and bytes that this node stores of each strong namespace."""
        acceptor = self.group.acceptor
        usage = {}
        for encoded, size_bytes in acceptor.sizes.items():
            name = encoded.decode(errors="replace")
            if self.namespaces.named(name).is_strong:
                usage[name] = acceptor.values[encoded], size_bytes
        return usage

    def why_needed(self) -> str | None:
        """Return what this node must wait for before it leaves the ring, or None."""
        if not self.reconfiguration.is_needed():
            return None
        return f"strong namespaces and locks to move to other nodes {self.group.why_unavailable()}".strip()

    def report(self) -> dict[str, Any]:
        """Return the acceptors as this node sees them, and its own memory use."""
        group = self.group
        configuration = self.group.configuration
        return {
            "node": group.cluster.node_id,
            "epoch": configuration.epoch if configuration else 0,
            "available": not group.why_unavailable(),
            "pending": self.reconfiguration.pending(),
            "acceptors": self._acceptor_rows(configuration) if configuration else [],
            "forgotten_ms": group.acceptor.forgotten_ms,
            "durable": group.acceptor.durable.is_enabled,
            "used_bytes": group.acceptor.used_bytes,
            "limit_bytes": group.limit_bytes,
        }

    def _acceptor_rows(self, configuration: Configuration) -> list[dict[str, str]]:
        reachable = self.group.connections(configuration).values()
        rows = []
        for member in configuration.everyone:
            if member in self.group.lost:
                state = "lost"
            elif member in reachable:
                state = "reachable"
            else:
                state = "unreachable"
            role = "member" if member in configuration.members else "previous"
            rows.append({"node": member.node_id, "state": state, "role": role})
        return rows

    def reset(self) -> dict[str, Any]:
        """Run the operator's reset, and return the report with the surviving acceptors."""
        return self.reconfiguration.reset() | self.report()

    def statistics(self) -> dict[str, int]:
        """Return counters and gauges."""
        is_unavailable = self.group.configuration is not None and bool(self.group.why_unavailable())
        return {
            "strong_unavailable": int(is_unavailable),
            "strong_limit_bytes": self.group.limit_bytes,
            "strong_operations": self.proposer.operations,
            "strong_prepares": self.proposer.prepares,
            "strong_retries": self.proposer.conflicts,
            "strong_reclaimed": self.reclamation.reclaimed,
            "strong_registers": len(self.group.acceptor.registers.entries),
            "strong_bytes": self.group.acceptor.used_bytes,
        }


def _load_acceptor(members: Members, incarnation: int, durable: DurableTables) -> Acceptor:
    """Return this node's acceptor, and log a warning if it had to drop its stored state."""
    stored = len(durable.table("strong").entries)
    acceptor = Acceptor(members.cluster.node_id, members.table.cluster_id, incarnation, durable)
    if stored and not acceptor.registers.entries:
        reason = "strong keys and locks cannot be trusted after damage, or in another cluster"
        members.turn.note("disk.dropped", "warning", entries=stored, reason=reason)
    return acceptor


def _not_empty_error(name: str) -> InvalidRequest:
    return InvalidRequest(
        f"mode: namespace {name} holds data, so its mode cannot be changed to or from strong; use a new namespace, or"
        " drop this one"
    )

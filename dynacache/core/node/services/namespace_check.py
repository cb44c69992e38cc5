"""Asks every member whether it holds a key of a namespace, before a change that only an empty namespace allows."""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.namespaces.names import DEFAULT, LAYOUTS, is_in_named_namespace, prefix
from dynacache.common.wire.marker_names import FLUSH
from dynacache.common.wire.peers import SWEEPING, Holds, HoldsReply, unnumbered
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.catalogue.acknowledgements import Finished
from dynacache.core.node.peers.members import Members
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.storage.engine import Engine
from dynacache.errors import DynacacheError, InvalidRequest, NotEnoughReplicas, Overloaded

TIMEOUT_MS: Final = 700
"""A timeout class below a client's first attempt, so that it gets the reason for a failure."""


@attrs.define(eq=False)
class _Survey:
    """Waits for every member's answer."""

    subject: str
    refusal: InvalidRequest | None
    outstanding: int
    finished: Finished
    error: DynacacheError | None = None

    def answered(self, message: Message) -> None:
        self.add_answer(unpack(HoldsReply, message).holds)

    def add_answer(self, holds: int) -> None:
        if holds == SWEEPING and self.refusal is not None:
            self.add_outcome(
                Overloaded(f"{self.subject} needs an empty namespace; flushed keys are still being removed")
            )
        else:
            self.add_outcome(self.refusal if holds else None)

    def failed(self) -> None:
        self.add_outcome(NotEnoughReplicas(f"{self.subject} needs every member to be up, but one did not answer"))

    def add_outcome(self, error: DynacacheError | None) -> None:
        if self.error is None:
            self.error = error
        self.outstanding -= 1
        if not self.outstanding:
            self.finished(self.error)


@attrs.define(eq=False)
class NamespaceCheck:
    """Sends and serves HOLDS."""

    members: Members
    peer_requests: PeerRequests
    engine: Engine

    def check(
        self,
        name: str,
        *,
        subject: str,
        refusal: InvalidRequest | None,
        finished: Finished,
        extra_check: Callable[[Finished], None] = lambda done: done(None),
    ) -> None:
        """Call ``finished`` with the first error of the members or of ``extra_check``, or with None.

        ``refusal`` is the error if the namespace has keys; None allows them. ``subject`` names the change in errors.
        Raises unless every member is up.
        """
        cluster = self.members.cluster
        peers = self.members.peers
        missing = [peer for peer in peers if not cluster.links.usable(peer)]
        if missing:
            raise NotEnoughReplicas(f"{subject} needs every member to be up; missing: {', '.join(missing)}")
        outstanding = len(peers) + 2  # the peers, this node and the extra check
        survey = _Survey(subject, refusal, outstanding, finished)
        for peer in peers:
            self.peer_requests.ask(peer, unnumbered(Holds, namespace=name), survey, TIMEOUT_MS)
        extra_check(survey.add_outcome)
        survey.add_answer(self._holds(name))

    def serve(self, connection: ConnectionId, message: Message) -> None:
        """Answer a peer."""
        request = unpack(Holds, message)
        turn = self.members.turn
        holds = self._holds(request.namespace)
        reply = build(HoldsReply, request_id=request.request_id, clock=turn.clock.last, holds=holds)
        turn.effects.send(connection, reply)

    def _holds(self, name: str) -> int:
        """Return whether this node stores a key of a namespace, or ``SWEEPING``."""
        invalidation = self.engine.invalidation
        if not self._count(name):
            return False
        if invalidation.unswept and invalidation.markers.get(FLUSH, name.encode()):
            invalidation.hurry()
            return SWEEPING
        return True

    def _count(self, name: str) -> int:
        """Return at least the number of a namespace's entries on this node."""
        census = self.engine.store.census
        if name == DEFAULT:
            entries, _ = self.engine.store.held()
            named = [tenant for head, tenant in census.tenants.items() if is_in_named_namespace(head)]
            return entries - sum(tenant.entries for tenant in named)
        prefixes = [prefix(name, layout) for layout in LAYOUTS | {0}]
        tenants = [census.tenants[each] for each in prefixes if each in census.tenants]
        if not tenants:  # the namespace may be among those that are not counted separately
            tenants = [census.other]
        return sum(tenant.entries for tenant in tenants)

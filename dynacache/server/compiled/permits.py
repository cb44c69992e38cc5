# cython: binding=False, auto_pickle=False, cdivision=True
"""Decides which clients the compiled loop may serve.

No turn or task runs during a call of that loop. So a connection is checked once, and then has a *permit* with plain
fields. Whatever changes its right to one also ends the call.
"""

import cython
from cython import bint
from cython.cimports.dynacache.server.compiled.lookup import Permit

from dynacache.core.security.grants import TokenRole

_WRITER = cython.declare(object, TokenRole.WRITE)


class SocketPermit(Permit):
    """The permit of a connection, with its socket and its traffic in this call."""

    def hand_back(self) -> cython.int:
        """Bring the connection up to date."""
        self.hand_back_commands()
        connection = self.connection
        connection.is_reading = self.is_reading
        if self.received_bytes:
            connection.heard_s = self.heard_s
            connection.traffic.received_bytes += self.received_bytes
        if self.sent_bytes:
            connection.traffic.sent_bytes += self.sent_bytes
        self.received_bytes = self.sent_bytes = 0


class Permits:
    """The permits of one call."""

    def __init__(self, loop: object) -> None:
        self.by_descriptor = {}
        self._valid_grants = {}
        self._loop = loop
        self._transport = loop.transport
        self._flows = loop.admission.flows
        self._key_order = loop.core.direct.key_order
        self._router = loop.core.direct.local.router

    def issue(self, connection: object) -> SocketPermit:
        """Return a new permit, or None unless the connection is in order and its grant is valid."""
        if not self._is_in_order(connection):
            return None
        covers = None
        grant = connection.grant
        if grant is not None and not grant.is_root:
            checked, covers = self._valid_grants.get(grant.verifier, (None, None))
            if checked is not grant:
                if not self._transport.access.is_valid(grant):
                    return None
                covers = None if grant.is_unlimited else grant.covers
                self._valid_grants[grant.verifier] = grant, covers
        permit: SocketPermit = SocketPermit.__new__(SocketPermit)
        permit.issue(self._router, connection.number, connection.plain_session, covers)
        permit.http = connection.http
        permit.connection = connection
        permit.may_write = grant is None or grant.is_root or grant.role >= _WRITER
        permit.may_write &= connection.dialect is None or permit.session is not None
        permit.may_be_waiting = True
        permit.tls = connection.tls
        permit.descriptor = connection.descriptor
        self.by_descriptor[permit.descriptor] = permit
        return permit

    def _is_in_order(self, connection: object) -> bint:
        """Return whether input is not rationed, and a connection is admitted, in order and between two requests."""
        loop = self._loop
        if loop.throttled or loop.admission.is_input_full:
            return False
        if not connection.open or connection.output_bytes or connection.reader.pending_bytes:
            return False
        number = connection.number
        if number in self._flows or number in self._key_order.lanes:
            return False
        if connection.http is not None:
            return connection.http.is_plain()
        session = connection.plain_session
        if session is None:
            return connection.dialect is None and not connection.lacks_slot
        return session.is_plain and not session.requests and not session.output

    def is_waiting(self, permit: SocketPermit) -> bint:
        """Return whether a connection has unanswered requests. Only sets may follow those."""
        if permit.may_be_waiting:
            has_commands: bint = permit.session is not None and permit.session.slots.due != permit.session.slots.next
            has_commands |= permit.http is not None and (permit.http.started is not None or permit.http.awaits_body)
            is_ordered: bint = permit.number in self._key_order.sets or permit.number in self._key_order.lanes
            permit.may_be_waiting = has_commands or is_ordered
        return permit.may_be_waiting

    def withdraw(self) -> cython.int:
        """Hand all counts back, and forget every connection and token."""
        permit: SocketPermit
        for permit in self.by_descriptor.values():
            permit.hand_back()
        self.by_descriptor.clear()
        self._valid_grants.clear()

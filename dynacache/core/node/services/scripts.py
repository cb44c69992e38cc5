"""Shares Lua scripts among the nodes.

A script is named by its digest, so any node's answer is right, and nothing needs to be ordered or repaired. A load or
a flush is passed to every reachable peer. A node that lacks a script, because it was down, joined later or had no room,
asks them all.
"""

from collections.abc import Callable
from typing import Final, TypeGuard

import attrs

from dynacache.common.wire.peers import ScriptsReply, ScriptsRequest, unnumbered
from dynacache.common.wire.replies import Result
from dynacache.common.wire.requests import fields_of
from dynacache.common.wire.rows import build, unpack
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.peers.members import Members
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.redis.lua.scripts import Scripts
from dynacache.core.redis.lua.sources import Source
from dynacache.core.redis.replies import CommandError
from dynacache.errors import InvalidRequest

_DIGEST_BYTES: Final = 40
"""The length of a SHA-1 digest in hexadecimal."""


@attrs.define(eq=False)
class _PeerReplies:
    """Waits for the first peer that has the script, or for all of them."""

    outstanding: int
    finish: Callable[[bytes | None], None]

    def answered(self, message: Message) -> None:
        text = unpack(ScriptsReply, message).text
        self._count(text if type(text) is bytes else None)

    def failed(self) -> None:
        self._count(None)

    def _count(self, text: bytes | None) -> None:
        if not self.outstanding:  # an earlier peer had the script
            return
        self.outstanding -= 1
        if not self.outstanding or text is not None:
            self.outstanding = 0
            self.finish(text)


@attrs.define(eq=False)
class ScriptSharing:
    """Serves SCRIPT from clients and SCRIPTS from peers."""

    scripts: Scripts
    members: Members
    peer_requests: PeerRequests
    timeout_ms: int

    def serve(self, ticket: Ticket) -> None:
        """Serve a client. Raises InvalidRequest."""
        request_id = ticket.message[1]
        action, argument = fields_of(ticket.message)
        found = self._apply(action, argument)
        peers = [peer for peer in self.members.peers if self.members.cluster.links.usable(peer)]

        def finish(text: bytes | None) -> None:
            if text is not None and found is None:
                self._apply("load", text)
            self.members.turn.effects.send(ticket.connection, build(Result, rid=request_id, result=text))

        if found is not None or not peers:
            finish(found)
            return
        waiter = _PeerReplies(len(peers), finish)
        for peer in peers:
            self.peer_requests.ask(
                peer, unnumbered(ScriptsRequest, action=action, argument=argument), waiter, self.timeout_ms
            )

    def serve_peer(self, connection: ConnectionId, message: Message) -> None:
        """Serve a peer. Raises InvalidRequest."""
        request = unpack(ScriptsRequest, message)
        turn = self.members.turn
        found = self._apply(request.action, request.argument)
        reply = build(ScriptsReply, request_id=request.request_id, clock=turn.clock.last, text=found)
        turn.effects.send(connection, reply)

    def _apply(self, action: object, argument: object) -> bytes | None:
        """Run an action on this node's scripts. Return the text of the script if the action finds one."""
        if action == "find" and _is_digest(argument):
            script = self.scripts.find(argument)
            return None if script is None else script.text
        if action == "load" and type(argument) is bytes:
            try:
                self.scripts.keep(Source(argument))
            except CommandError as error:
                raise InvalidRequest(error.text.removeprefix("ERR ")) from None
        elif action == "flush" and argument is None:
            self.scripts.clear()
        else:
            raise InvalidRequest(f"script: got {action!r:.80}, expected find with a digest, load with a text, or flush")
        return None


def _is_digest(argument: object) -> TypeGuard[bytes]:
    return type(argument) is bytes and len(argument) == _DIGEST_BYTES

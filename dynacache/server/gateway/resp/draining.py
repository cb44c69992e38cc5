"""Closes the Redis connections of a stopping or drained node, each at a point where its client can safely retry.

Redis has no way to announce a close, and a client that loses its connection sends its whole pipeline again. So a
connection is closed only between pipelines, when every command that has run is answered. A pipeline may arrive in
parts, and its end shows only when the client stops sending. The kernel therefore holds back the end of the replies
until the client has been quiet for a moment, and then sends it together with the close.

A blocked pop has taken nothing, so its connection is closed too. A client in ``WATCH`` or ``MULTI``, or one that never
pauses, gets `PATIENCE_S`. Its further input is then discarded.
"""

import socket
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import trio

from dynacache.common.entropy import monotonic_now
from dynacache.server.gateway.resp.connections import RespConnection

QUIET_S: Final = 0.05
PATIENCE_S: Final = 2.0
_POLL_S: Final = 0.01


async def close_gracefully(clients: Iterable[RespConnection]) -> None:
    """Return when these connections are closed."""
    remaining = list(clients)
    patient_until_s = monotonic_now() + PATIENCE_S
    while remaining := [each for each in remaining if each.connection.open]:
        now_s = monotonic_now()
        for client in remaining:
            if now_s >= patient_until_s:
                client.discard_input()
                _close_if_answered(client)
            else:
                _close_between_pipelines(client, now_s)
        await trio.sleep(_POLL_S)


def _close_between_pipelines(client: RespConnection, now_s: float) -> None:
    connection = client.connection
    session = client.session
    _hold_output(connection.socket, True)
    if now_s - connection.heard_s < QUIET_S or session.parser.pending_bytes or _has_input(connection.socket):
        return
    if session.is_idle and (session.client.transaction is not None or session.client.watched):
        _hold_output(connection.socket, False)  # the client needs its replies to go on to EXEC
        _hold_output(connection.socket, True)
    else:
        _close_if_answered(client)


def _close_if_answered(client: RespConnection) -> None:
    session = client.session
    if (session.is_idle or session.is_blocked) and not session.output:
        client.owner.loop.transport.close(client.connection)


def _hold_output(stream: socket.socket, is_held: bool) -> None:
    """Make the kernel send only full segments, for 0.2 s at most. Only Linux can."""
    if hasattr(socket, "TCP_CORK"):
        with suppress(OSError):
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, is_held)


def _has_input(stream: socket.socket) -> bool:
    try:
        return bool(stream.recv(1, socket.MSG_PEEK))
    except OSError:
        return False

"""What a simulated process answers during bootstrap, as ``dynacache.server.bootstrap`` does.

Bootstrap requests get a reply, clients get ``NotReady``, and other links are closed.
"""

from collections.abc import Sequence
from typing import Any

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import BIRTH, ERROR
from dynacache.common.wire.requests import REQUESTS
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.errors import NotReady
from dynacache.types import Role

from .connections import Connections
from .network import Network


def answer_before_bootstrap(
    connections: Connections,
    network: Network,
    bootstrap: Bootstrap,
    now_s: float,
    received: Sequence[tuple[int, list[Any]]],
) -> None:
    """Answer what came in; nothing else happens before the bootstrap."""
    for number, messages in received:
        for message in messages:
            connection = connections.by_number.get(number)
            if connection is None:
                break
            if connection.role is Role.CLIENT:
                rid = message[1] if message[0] in REQUESTS and len(message) > 1 else 0
                reply = [ERROR, rid, NotReady.code, "this node does not know the cluster yet"]
                if connection.dialect is not None:
                    connection.dialect.reply([reply])
                else:
                    network.send(connection.end, frame_of_messages([reply]))
            elif message[0] == BIRTH:
                answer = bootstrap.handle_request(now_s, message[1] if len(message) > 1 else None)
                network.send(connection.end, frame_of_messages([[BIRTH, answer]]))
            else:
                connections.close(connection)

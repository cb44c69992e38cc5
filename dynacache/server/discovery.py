"""Asks a seed whose DNS name has many addresses, such as a headless Kubernetes Service.

The name is resolved for every question, so nodes that start later are found. It counts as answered once one of its
addresses knows the cluster, or all have answered: a silent one may already belong to a cluster.
"""

import socket
import ssl
from collections.abc import Callable

import trio

from dynacache.cluster.bootstrap.core import ASK_TIMEOUT_S, AskState, Birth
from dynacache.cluster.bootstrap.messages import BirthMessage, Known, Refused, Standing, decode
from dynacache.errors import ConnectionLost, DynacacheError
from dynacache.events import Address
from dynacache.parsing import format_address
from dynacache.server.exchange import ask
from dynacache.wire.handshake import Initiator
from dynacache.wire.messages import BIRTH

__all__ = ["ask_all"]

_ADDRESS_TIMEOUT_S = ASK_TIMEOUT_S * 0.7


async def ask_all(
    birth: Birth, question: AskState, initiator: Callable[[], Initiator], tls: ssl.SSLContext | None
) -> list[object]:
    """Return the replies to a bootstrap question. Raises a DynacacheError if it does not count as answered."""
    name, port = question.address

    async def ask_host(host: str) -> object:
        reply = await ask((host, port), initiator(), [BIRTH, question.message], BIRTH, tls, name)
        return reply[1] if len(reply) > 1 else None

    hosts = await _addresses(name, birth.host) if question.address in birth.seeds else []
    if len(hosts) < 2:
        return [await ask_host(name)]
    replies: list[tuple[BirthMessage, object]] = []
    errors: dict[str, DynacacheError] = {host: ConnectionLost("did not respond in time") for host in hosts}

    async def gather(host: str) -> None:
        try:
            reply = await ask_host(host)
            message = decode(reply)
        except DynacacheError as error:
            errors[host] = error
            return
        if isinstance(message, Refused):
            errors[host] = ConnectionLost(f"refused: {message.reason}")
            return
        del errors[host]
        replies.append((message, reply))
        if isinstance(message, Known) and birth.outcome is None:
            nursery.cancel_scope.cancel()

    with trio.move_on_after(_ADDRESS_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for host in hosts:
                nursery.start_soon(gather, host)
    if decisive := [reply for message, reply in replies if _speaks_for(message, question.address)]:
        return decisive
    if not errors:
        return [reply for _, reply in replies]
    host, error = min(errors.items(), key=lambda item: isinstance(item[1], ConnectionLost))
    # One badly configured node must not stop those that agree with each other.
    is_alone = all(isinstance(message, Refused) or message.node_id == birth.node_id for message, _ in replies)
    raise (type(error) if is_alone else ConnectionLost)(f"at {format_address(host, port)}: {error}")


def _speaks_for(message: BirthMessage, seed: Address) -> bool:
    """Return whether one reply is enough: it names the cluster, or the seed is its sender's own host name."""
    if isinstance(message, Standing):
        return any((each.node_id, each.host, each.port) == (message.node_id, *seed) for each in message.candidates)
    return isinstance(message, Known)


async def _addresses(name: str, own_host: str) -> list[str]:
    """Return a name's addresses of one family, so that a dual-stack node is not waited for twice."""
    try:
        found = await trio.socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []  # connecting reports it
    preferred = socket.AF_INET6 if ":" in own_host else socket.AF_INET
    found = [each for each in found if each[0] == preferred] or found
    return sorted({str(each[4][0]) for each in found})

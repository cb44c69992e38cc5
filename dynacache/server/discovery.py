"""Asks a seed whose DNS name has many addresses, such as a headless Kubernetes Service.

The name is resolved for every request, so nodes that start later are found. It counts as answered once one of its
addresses knows the cluster, or all have answered: a silent one may already belong to a cluster.

Each request goes to the addresses that have not answered yet, and to one of the others in turn. Asking all every time
would cost a handshake per pair of nodes, and slow machines might never all answer at once.
"""

import socket
import ssl
from collections.abc import Callable

import attrs
import trio

from dynacache.common.parsing import format_address
from dynacache.common.wire.handshake import Initiator
from dynacache.common.wire.messages import BIRTH
from dynacache.common.wire.peers import Birth
from dynacache.common.wire.rows import build
from dynacache.core.cluster.bootstrap.core import AskState, Bootstrap
from dynacache.core.cluster.bootstrap.messages import Asking, BootstrapMessage, Known, Refused, Standing, decode
from dynacache.core.cluster.bootstrap.pacing import ASK_TIMEOUT_S
from dynacache.core.events import Address
from dynacache.errors import ConnectionLost, DynacacheError
from dynacache.server.exchange import Dial, ask, dial

_ADDRESS_TIMEOUT_S = ASK_TIMEOUT_S * 0.8


@attrs.define(eq=False)
class Discovery:
    """Sends a node's bootstrap requests."""

    bootstrap: Bootstrap
    initiator: Callable[[], Initiator]
    tls: Callable[[], ssl.SSLContext | None]
    dial: Dial = dial
    _heard: dict[Address, dict[str, object]] = attrs.field(factory=dict)
    """By seed, the addresses that have answered, least recently asked first, each with a reply not yet passed on."""

    async def ask(self, question: AskState) -> list[object]:
        """Return the replies, those of founders last. Raises a DynacacheError if they do not count as an answer."""
        seed = question.address
        hosts = await _addresses(seed[0], self.bootstrap.host) if seed in self.bootstrap.seeds else []
        if len(hosts) < 2:
            return [await self._ask_host(seed[0], question)]
        heard = self._heard[seed] = {host: kept for host, kept in self._heard.get(seed, {}).items() if host in hosts}
        again = list(heard)[:1]
        for host in again:
            heard[host] = heard.pop(host)
        answers, errors = await self._ask_hosts([*again, *(host for host in hosts if host not in heard)], question)
        if known := [reply for message, reply in answers.values() if isinstance(message, Known)]:
            self._heard[seed] = dict.fromkeys((*heard, *answers))
            return known[:1]
        heard |= {host: reply for host, (_, reply) in answers.items()}
        if any(_is_named(message, seed) for message, _ in answers.values()) or (answers and len(heard) == len(hosts)):
            self._heard[seed] = dict.fromkeys(heard)
            replies = [reply for reply in heard.values() if reply is not None]
            return sorted(replies, key=lambda reply: isinstance(decode(reply), Standing))
        host, error = min(errors.items(), key=lambda item: (item[0] in heard, isinstance(item[1], ConnectionLost)))
        # One misconfigured node must not stop those that agree with each other. One answer may be this node's own.
        is_alone = len(heard) < 2 and all(message.node_id == self.bootstrap.node_id for message, _ in answers.values())
        raise (type(error) if is_alone else ConnectionLost)(f"at {format_address(host, seed[1])}: {error}")

    async def _ask_host(self, host: str, question: AskState) -> object:
        name, port = question.address
        hello = self.initiator()
        if question.is_anonymous:
            hello.cluster_id = b""
        message = build(Birth, content=question.message)
        reply = await ask((host, port), hello, message, BIRTH, self.tls(), name, self.dial)
        return reply[1] if len(reply) > 1 else None

    async def _ask_hosts(
        self, hosts: list[str], question: AskState
    ) -> tuple[dict[str, tuple[Asking | Standing | Known, object]], dict[str, DynacacheError]]:
        """Return the answers, decoded and as received, and the errors of the other hosts."""
        answers: dict[str, tuple[Asking | Standing | Known, object]] = {}
        errors: dict[str, DynacacheError] = {host: ConnectionLost("did not respond in time") for host in hosts}

        async def gather(host: str) -> None:
            try:
                reply = await self._ask_host(host, question)
                message = decode(reply)
                if isinstance(message, Refused):
                    raise ConnectionLost(f"refused: {message.reason}")
            except DynacacheError as error:
                errors[host] = error
                return
            del errors[host]
            answers[host] = message, reply
            if isinstance(message, Known) and self.bootstrap.outcome is None:
                nursery.cancel_scope.cancel()

        with trio.move_on_after(_ADDRESS_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for host in hosts:
                    nursery.start_soon(gather, host)
        return answers, errors


def _is_named(message: BootstrapMessage, seed: Address) -> bool:
    """Return whether the seed is the sender's own host name, so that all its addresses lead to that one node."""
    return isinstance(message, Standing) and any(
        (each.node_id, each.host, each.port) == (message.node_id, *seed) for each in message.candidates
    )


async def _addresses(name: str, own_host: str) -> list[str]:
    """Return a name's addresses of one family, so that a dual-stack node is not waited for twice."""
    try:
        found = await trio.socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []  # connecting reports it
    preferred = socket.AF_INET6 if ":" in own_host else socket.AF_INET
    found = [each for each in found if each[0] == preferred] or found
    return sorted({str(each[4][0]) for each in found})

"""What every gateway needs: a client of the cluster, and that client limited to a token."""

import contextlib
from collections.abc import Sequence
from typing import Any, Final

import attrs
import trio

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.client import AsyncClient, AsyncOperations, connect
from dynacache.client.io.asynchronous.session import AsyncSession
from dynacache.client.retries import RetryPolicy
from dynacache.common.parsing import format_address
from dynacache.core.security.grants import Grant
from dynacache.errors import DynacacheError, UnavailableError
from dynacache.server.access import Access
from dynacache.server.server import Server
from dynacache.server.transport import Transport

_REOPEN_S: Final = 0.05


def local_client(server: Server) -> AsyncClient:
    """Return a lazy client with the node's own secret and certificate, which follows their rotation.

    It reaches this node where it listens: behind NAT, or with stale DNS, the advertised address may not lead back.
    """
    access = server.access
    listener = server.loop.listener
    assert listener is not None
    retries = RetryPolicy(circuit_breaker=False)  # this node is up, and requests wait for it to become ready
    client = connect(
        format_address(*server.address), secret=access.secret, tls=access.outbound, lazy=True, retries=retries
    )
    aliases = {client.config.addresses[0]: listener.local_address}
    client.config = attrs.evolve(client.config, aliases=aliases, host=server.egress.client_host)

    def follow() -> None:
        if (client.config.secret, client.config.tls) != (access.secret, access.outbound):
            has_new_secret = client.config.secret != access.secret
            client.config = attrs.evolve(client.config, secret=access.secret, tls=access.outbound)
            with contextlib.suppress(UnavailableError):  # the gateway has stopped
                client.pool.settings = client.config
                if has_new_secret:  # otherwise its connections would count among the users of the old one
                    client.pool.disconnect()

    access.changed.append(follow)
    return client


async def reopen_after_bugs(client: AsyncClient, transport: Transport) -> None:
    """Keep an open client usable until cancelled. A bug in one of its own tasks closes all its connections."""
    while True:
        await client.pool.background.finished.wait()
        try:
            await client.aclose()
        except Exception as error:
            transport.report_bug(error)
        await trio.sleep(_REOPEN_S)
        await client.open()


def restricted(client: AsyncOperations, access: Access, grant: Grant, address: str) -> AsyncOperations:
    """Return the operations of a client, limited to what a credential allows."""
    return client if grant.is_root else _Restricted(client, access, grant, address)


class _Restricted(AsyncOperations):
    """Checks each message before the client sends it under the cluster secret."""

    __slots__ = ("_access", "_address", "_client", "_grant", "requests")

    def __init__(self, client: AsyncOperations, access: Access, grant: Grant, address: str) -> None:
        self._client = client
        self._access = access
        self._grant = grant
        self._address = address
        self.requests = client.requests

    @property
    def executor(self) -> AsyncSession:
        """For routing only: what is sent through it is not checked."""
        return self._client.executor

    async def run(self, calls: Sequence[Call[Any]]) -> None:
        """Run all calls, or none of them if one is denied."""
        try:
            for call in calls:
                self._access.check(self._grant, call.message, self._address)
        except DynacacheError as error:
            for call in calls:
                call.error = type(error)(str(error))
            await trio.lowlevel.checkpoint()
        else:
            await self._client.run(calls)

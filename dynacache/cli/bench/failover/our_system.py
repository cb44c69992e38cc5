"""Three dynacache nodes with default settings, each in a zone, used through the native client and through redis-py."""

import contextlib
import importlib
import secrets
from collections.abc import Mapping, Sequence
from typing import Any

from dynacache.cli.bench.failover.hosts import FAILING, HEALTHY, HOSTS, Hosts
from dynacache.cli.bench.failover.redis_systems import ASKING_SENTINELS
from dynacache.cli.harness.local_cluster import agreed
from dynacache.cli.harness.processes import dynacache_command
from dynacache.client.io.blocking.client import Client
from dynacache.common.parsing import format_address
from dynacache.errors import DynacacheError


class Dynacache:
    """One node on each host."""

    def __init__(self, hosts: Hosts, *more_flags: str) -> None:
        ports = hosts.ports
        native = {host: (hosts.address(host), next(ports)) for host in HOSTS}
        self._resp = {host: (hosts.address(host), next(ports)) for host in HOSTS}
        self.sentinels = [self._resp[host] for host in HOSTS]
        self._addresses = [format_address(*each) for each in native.values()]
        self.secret = secrets.token_hex(16)
        secret_file = hosts.folder / "secret"
        secret_file.write_text(self.secret)
        for host, (address, port) in native.items():
            _, resp_port = self._resp[host]
            options = {
                "host": address,
                "port": port,
                "resp-port": resp_port,
                "zone": host,
                "founders": len(HOSTS),
                "seed": ",".join(self._addresses),
                "secret-file": secret_file,
                "memory": "256MiB",
            }
            flags = [f"--{name}={value}" for name, value in options.items()]
            hosts.install(host, dynacache_command("serve", *flags, *more_flags))

    def form(self) -> None:
        """Do nothing, because the nodes find each other."""

    def is_whole(self) -> bool:
        """Return whether every node reaches the others and has its data."""
        try:
            with Client(self._addresses, secret=self.secret, fail_fast=True) as client:
                statuses = [client.report("status", address=each) for each in self._addresses]
                warming = [client.report("ready", address=each)["warming_partitions"] for each in self._addresses]
        except DynacacheError:
            return False
        return agreed(statuses, len(HOSTS)) and not any(warming)

    def prepare_stop(self, host: str) -> None:
        """Do nothing, because SIGTERM is enough."""

    def clients(self) -> Mapping[str, Any]:
        """Open the clients. Without Sentinel, redis-py prefers the healthy hosts, as behind a load balancer."""
        return {
            "dynacache": Client(self._addresses, secret=self.secret),
            "dynacache, redis-py": _redis_client([self._resp[host] for host in (*HEALTHY, FAILING)], self.secret),
            "dynacache, Sentinel": _sentinel_client(self.sentinels, self.secret),
        }


def _sentinel_client(addresses: Sequence[tuple[str, int]], secret: str) -> Any:
    """Return a client that works as the guide's does. It asks for the failing host's zone, so it begins there."""
    redis = importlib.import_module("redis")
    base: Any = redis.SentinelManagedConnection

    class AskAgain(base):  # type: ignore[misc]
        def send_packed_command(self, *args: Any, **kwargs: Any) -> None:
            self.connect()
            super().send_packed_command(*args, **kwargs)

    sentinels = redis.Sentinel(addresses, sentinel_kwargs={**ASKING_SENTINELS, "password": secret})
    retry = redis.Redis().get_retry()
    return sentinels.master_for(FAILING, password=secret, retry=retry, connection_class=AskAgain)


def _redis_client(addresses: Sequence[tuple[str, int]], secret: str) -> Any:
    redis = importlib.import_module("redis")
    base: Any = redis.Connection

    class FirstToAccept(base):  # type: ignore[misc]
        def _connect(self) -> Any:
            for host, port in addresses:
                self.host = host
                self.port = port
                with contextlib.suppress(ConnectionRefusedError):
                    return super()._connect()
            raise ConnectionRefusedError

    pool = redis.ConnectionPool(connection_class=FirstToAccept, password=secret, retry=redis.Redis().get_retry())
    return redis.Redis.from_pool(pool)

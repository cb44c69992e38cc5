"""Redis Sentinel and Redis Cluster on three hosts, used through redis-py with its default timeouts.

The settings are those of Redis's tutorials for three hosts. Each departure is marked, and favors Redis.
"""

import contextlib
import importlib
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs

from dynacache.cli.bench.failover.hosts import FAILING, HEALTHY, HOSTS, Hosts, wait_for

_SERVICE: Final = "cache"
_SLOTS: Final = 16_384
_DATA: Final = (
    "appendonly yes",
    "repl-diskless-sync-delay 0",  # a departure: replicas sync five seconds sooner
)
_GUARDED: Final = (*_DATA, "min-replicas-to-write 1", "min-replicas-max-lag 10")
_SENTINEL: Final = (
    f"sentinel down-after-milliseconds {_SERVICE} 5000",
    f"sentinel failover-timeout {_SERVICE} 10000",  # a departure: with 60 s, a split vote would cost two minutes
)
_CLUSTER: Final = (
    *_DATA,
    "cluster-enabled yes",
    "cluster-node-timeout 5000",
    "cluster-require-full-coverage no",  # a departure: the other slots stay available
)
SETTINGS: Final = {"Redis Sentinel": (*_GUARDED, *_SENTINEL), "Redis Cluster": _CLUSTER}
ASKING_SENTINELS: Final = {"socket_timeout": 0.5, "socket_connect_timeout": 0.5, "retry": None}
_REDIRECT_S: Final = 1.0
"""How long a demoted primary keeps running, so that clients learn of its successor."""


@attrs.frozen
class _Server:
    host: str
    address: str
    port: int

    def ask(self, *words: object) -> Any:
        """Return the reply to a command, or None after an error."""
        redis = importlib.import_module("redis")
        options = {"protocol": 2, "retry": None, "socket_timeout": 2, "decode_responses": True}
        with contextlib.suppress(redis.RedisError), redis.Redis(self.address, self.port, **options) as client:
            return client.execute_command(*words)
        return None

    def order(self, *words: object) -> None:
        """Repeat a command until it succeeds."""
        wait_for(partial(self.ask, *words), f"Redis refused {' '.join(map(str, words))}")

    def replication(self, field: str) -> Any:
        """Return a field of INFO, or None."""
        return (self.ask("INFO", "replication") or {}).get(field)

    def is_primary(self) -> bool:
        return bool(self.replication("role") == "master")

    def is_synced_replica(self) -> bool:
        return bool(self.replication("master_link_status") == "up")


def _install(hosts: Hosts, host: str, port: int, settings: Sequence[str], *flags: str) -> _Server:
    server = _Server(host, hosts.address(host), port)
    folder = hosts.folder / str(port)
    folder.mkdir()
    lines = [f"bind {server.address}", f"port {port}", f'dir "{folder}"', "protected-mode no", *settings]
    path = folder / "redis.conf"
    path.write_text("\n".join(lines) + "\n")
    hosts.install(host, ["redis-server", str(path), *flags])
    return server


class Sentinel:
    """A server and a sentinel on each host."""

    def __init__(self, hosts: Hosts) -> None:
        ports = hosts.ports
        primary = _install(hosts, FAILING, next(ports), _GUARDED)
        following = (*_GUARDED, f"replicaof {primary.address} {primary.port}")
        replicas = [_install(hosts, host, next(ports), following) for host in HEALTHY]
        watching = [f"sentinel monitor {_SERVICE} {primary.address} {primary.port} 2", *_SENTINEL]
        watching += [f"sentinel known-replica {_SERVICE} {each.address} {each.port}" for each in replicas]
        self._servers = {server.host: server for server in (primary, *replicas)}
        self._sentinels = [_install(hosts, host, next(ports), watching, "--sentinel") for host in (*HEALTHY, FAILING)]

    def form(self) -> None:
        """Do nothing, because the configuration files say it all."""

    def is_whole(self) -> bool:
        """Return whether both replicas are in sync, and the sentinels know each other."""
        synced = sum(server.is_synced_replica() for server in self._servers.values())
        return synced == len(HEALTHY) and self._views("num-other-sentinels") == {len(HEALTHY)}

    def _views(self, field: str) -> set[object]:
        return {(each.ask("SENTINEL MASTER", _SERVICE) or {}).get(field) for each in self._sentinels}

    def prepare_stop(self, host: str) -> None:
        """Pause a primary's writes, so that none is lost, and promote a replica."""
        server = self._servers[host]
        if server.is_primary():
            server.order("CLIENT PAUSE", 30_000, "WRITE")
            next(each for each in self._sentinels if each.host != host).order("SENTINEL FAILOVER", _SERVICE)
            wait_for(lambda: server.port not in self._views("port"), "Sentinel did not fail over")
            others = [each for each in self._servers.values() if each is not server]
            wait_for(lambda: any(each.replication("min_slaves_good_slaves") for each in others), "no replica followed")

    def clients(self) -> Mapping[str, Any]:
        """Open two clients, because neither retry policy is better in every fault.

        `master_for` does not retry by default. A standalone client's retries outlast a crash, but can keep writing
        to a former primary.
        """
        retry = importlib.import_module("redis").Redis().get_retry()
        return {"Redis Sentinel": self._client(), "Redis Sentinel, retries": self._client(retry=retry)}

    def _client(self, **options: object) -> Any:
        redis = importlib.import_module("redis")
        sentinels = redis.Sentinel(
            [(each.address, each.port) for each in self._sentinels], sentinel_kwargs=dict(ASKING_SENTINELS)
        )
        return sentinels.master_for(_SERVICE, **options)


class RedisCluster:
    """Three shards, each with its primary on one host and its replica on the next."""

    def __init__(self, hosts: Hosts) -> None:
        ports = hosts.ports
        self._bus_ports: dict[_Server, int] = {}

        def install(host: str) -> _Server:
            bus_port = next(ports)
            server = _install(hosts, host, next(ports), (*_CLUSTER, f"cluster-port {bus_port}"))
            self._bus_ports[server] = bus_port
            return server

        pairs = zip(HOSTS, (*HEALTHY, FAILING), strict=True)
        self._shards = [(install(host), install(following)) for host, following in pairs]
        self._servers = list(self._bus_ports)

    def form(self) -> None:
        """Assign the slots, introduce the servers and attach the replicas."""
        for number, (primary, _) in enumerate(self._shards):
            first = _SLOTS * number // len(HOSTS)
            end = _SLOTS * (number + 1) // len(HOSTS)
            primary.order("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
        for position, server in enumerate(self._servers):
            for other in self._servers[:position]:
                server.order("CLUSTER", "MEET", other.address, other.port, self._bus_ports[other])
        for primary, replica in self._shards:
            replica.order("CLUSTER", "REPLICATE", primary.ask("CLUSTER", "MYID"))

    def is_whole(self) -> bool:
        """Return whether every shard has a replica in sync, and every server accepts commands."""
        synced = sum(server.is_synced_replica() for server in self._servers)
        views = [server.ask("CLUSTER INFO") or {} for server in self._servers]
        states = {(view.get("cluster_state"), view.get("cluster_slots_ok")) for view in views}
        return synced == len(self._shards) and states == {("ok", str(_SLOTS))}

    def prepare_stop(self, host: str) -> None:
        """Promote the replicas of the host's primaries."""
        for one, other in self._shards:
            leaving, staying = (one, other) if one.host == host else (other, one)
            if leaving.host == host and leaving.is_primary():
                staying.order("CLUSTER", "FAILOVER")
                wait_for(staying.is_primary, "Redis Cluster did not fail over")
        time.sleep(_REDIRECT_S)

    def clients(self) -> Mapping[str, Any]:
        """Open a cluster client."""
        seed = next(server for server in self._servers if server.host in HEALTHY)
        return {"Redis Cluster": importlib.import_module("redis").RedisCluster(seed.address, seed.port)}

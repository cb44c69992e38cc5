"""Starts a node or a Redis server in each zone."""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import attrs
import redis

from docs.measure.zones.network import ZONES, Network, check_running
from dynacache import Client, DynacacheError
from dynacache.cli.bench.credentials import temporary_credentials
from dynacache.cli.harness.local_cluster import NO_STOP_WAIT, agreed
from dynacache.cli.harness.processes import ProcessGroup, dynacache_command, free_ports, wait_until
from dynacache.common.parsing import format_address

_REDIS_PORT = 6379
_FULL_BYTES = 108 * 2**20
_FILLER = b"f" * 1000
_FILLERS_PER_CALL = 100
_TIMEOUT_S = 120.0


@attrs.frozen
class Setup:
    """How a cluster is configured."""

    has_local_reads: bool = True
    is_full: bool = False
    has_tls: bool = False


@attrs.frozen
class Cluster:
    """Three running nodes."""

    setup: Setup
    addresses: Sequence[str]
    credentials: Mapping[str, str]

    def connect(self, zone: str = "", **options: Any) -> Client:
        """Open a client. The caller closes it."""
        return Client(self.addresses, zone=zone if self.setup.has_local_reads else "", **self.credentials, **options)

    def is_ready(self) -> bool:
        """Return whether every node reaches the others and has its data."""
        try:
            warming = [report["warming_partitions"] for report in self._reports("ready")]
            return agreed(self._reports("status"), len(ZONES)) and not any(warming)
        except DynacacheError:
            return False

    def evictions(self) -> list[int]:
        """Return the number of entries that each node has evicted."""
        return [report["storage_evicted"] for report in self._reports("statistics")]

    def prepare(self) -> None:
        """Invalidate a tag as the other benchmarks do. If the nodes should be full, write more than they hold."""
        with self.connect(timeout=_TIMEOUT_S) as cache:
            cache.invalidate_tag("bench")
            count = _FULL_BYTES // 2 // len(_FILLER) if self.setup.is_full else 0  # the interpreter takes the rest
            for first in range(0, count, _FILLERS_PER_CALL):
                cache.set_many({f"filler:{first + offset}": _FILLER for offset in range(_FILLERS_PER_CALL)})

    def _reports(self, topic: str) -> list[Any]:
        with self.connect(fail_fast=True) as cache:
            return [cache.report(topic, address=address) for address in self.addresses]


@attrs.frozen
class RedisGroup:
    """A running primary in the first zone, and a replica in each of the others."""

    hosts: Mapping[str, str]
    """By zone."""

    def connect(self, zone: str = ZONES[0]) -> redis.Redis:
        """Open a client of a zone's server, by default the primary. The caller closes it."""
        return redis.Redis(self.hosts[zone], _REDIS_PORT)

    def is_ready(self) -> bool:
        """Return whether both replicas acknowledge a write."""
        replicas = len(ZONES) - 1
        with contextlib.suppress(redis.ConnectionError), self.connect() as primary:
            primary.set("probe", 1)
            return bool(primary.wait(replicas, 500) == replicas)
        return False


@contextlib.contextmanager
def started_cluster(network: Network, setup: Setup) -> Iterator[Cluster]:
    """Run a cluster for the length of a block. Raises StartFailed."""
    hosts = _hosts(network)
    (port,) = free_ports(1)
    addresses = [format_address(host, port) for host in hosts.values()]
    with temporary_credentials(list(hosts.values())) as files, ProcessGroup() as group:
        flags = [f"--port={port}", f"--founders={len(ZONES)}", f"--seed={','.join(addresses)}", *NO_STOP_WAIT]
        flags.append(f"--memory={_FULL_BYTES if setup.is_full else '1GiB'}")
        flags += [f"--set={each}" for each in (files.tls_settings if setup.has_tls else [files.secret_setting])]
        if setup.has_local_reads:
            flags.append("--local-reads")
        for zone, host in hosts.items():
            command = dynacache_command("serve", f"--host={host}", f"--zone={zone}", *flags)
            group.start(zone, network.lab.inside(zone, command))
        cluster = Cluster(setup, addresses, files.tls_client if setup.has_tls else {"secret": files.secret})
        _wait_until_ready(network, group, cluster.is_ready)
        network.call_inside(cluster.prepare)
        yield cluster


@contextlib.contextmanager
def started_redis(network: Network) -> Iterator[RedisGroup]:
    """Run Redis for the length of a block. Raises StartFailed."""
    servers = RedisGroup(_hosts(network))
    primary, *replicas = ZONES
    with ProcessGroup() as group:
        for zone, host in servers.hosts.items():
            command = ["redis-server", "--bind", host, "--port", str(_REDIS_PORT), "--protected-mode", "no"]
            command += ["--save", "", "--dbfilename", f"{zone}.rdb", "--repl-diskless-sync-delay", "0"]
            if zone in replicas:
                command += ["--replicaof", servers.hosts[primary], str(_REDIS_PORT)]
            group.start(zone, network.lab.inside(zone, command))
        _wait_until_ready(network, group, servers.is_ready)
        yield servers


def _hosts(network: Network) -> dict[str, str]:
    return {zone: network.lab.address(zone) for zone in ZONES}


def _wait_until_ready(network: Network, group: ProcessGroup, is_ready: Callable[[], bool]) -> None:
    def check() -> bool:
        check_running(group)
        return network.call_inside(is_ready)

    wait_until(check, "the servers did not become ready", _TIMEOUT_S, interval_s=0.5)

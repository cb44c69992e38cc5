"""The servers of `dynacache bench --application`: plain ones with free memory, or secured ones that are full."""

import contextlib
import importlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.cli.bench.application_calls import PREFIX
from dynacache.cli.bench.credentials import Credentials, create_token, temporary_credentials
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import start_redis
from dynacache.cli.bench.rounds import OURS
from dynacache.cli.bench.systems import invalidate_once, our_cluster, rival_programs, rivals
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import Child, ProcessGroup, free_ports

_FULL_BYTES: Final = 128 * 2**20
_FILLER: Final = b"f" * 4096
_FILLERS_PER_CALL: Final = 100


@attrs.frozen
class Servers:
    """One running system."""

    children: Sequence[Child]
    client_arguments: Mapping[str, Any]
    version: str = ""


@contextlib.contextmanager
def plain_servers(options: BenchOptions) -> Iterator[dict[str, Servers]]:
    """Start each system. Raises StartFailed."""
    with our_cluster(options) as cluster, rivals() as theirs:
        started = {OURS: Servers(cluster.children, {"addresses": cluster.addresses})}
        for name, each in theirs.items():
            started[name] = Servers(each.children, {"host": "127.0.0.1", "port": each.ports[0]}, each.version)
        yield started


@contextlib.contextmanager
def secured_full_servers(options: BenchOptions) -> Iterator[dict[str, Servers]]:
    """Start each system with TLS and a user that is limited to a prefix, and fill it. Raises StartFailed."""
    with (
        temporary_credentials() as files,
        running_cluster(options.nodes, str(_FULL_BYTES), files.tls_settings, client=files.tls_client) as cluster,
        ProcessGroup() as group,
    ):
        invalidate_once(cluster)
        arguments = {"addresses": cluster.addresses, "tls": files.ca, "token": create_token(cluster, PREFIX)}
        with cluster.connect(30.0) as cache:
            for entries in _fillers(max(1, options.nodes // 2) * _FULL_BYTES):
                cache.set_many(entries)
        theirs = {name: _secured_full_redis(group, program, files) for name, program in rival_programs().items()}
        yield {OURS: Servers(cluster.children, arguments), **theirs}


def _secured_full_redis(group: ProcessGroup, program: str, files: Credentials) -> Servers:
    """Only clients use TLS. The replicas connect without it."""
    (port,) = free_ports(1)
    tls = ["--tls-port", str(port), "--tls-cert-file", files.cert, "--tls-key-file", files.key]
    memory = ["--maxmemory", str(_FULL_BYTES), "--maxmemory-policy", "allkeys-lru"]
    started = start_redis(group, *tls, "--tls-auth-clients", "no", *memory, program=program)
    with importlib.import_module("redis").Redis("127.0.0.1", started.ports[0]) as admin:
        admin.execute_command("ACL SETUSER", "bench", "on", f">{files.secret}", f"~{PREFIX}*", "+@all")
        for entries in _fillers(_FULL_BYTES):
            admin.mset(entries)
    connection = {"host": "127.0.0.1", "port": port, "ssl": True, "ssl_ca_certs": files.ca}
    return Servers(started.children, connection | {"username": "bench", "password": files.secret}, started.version)


def _fillers(total_bytes: int) -> Iterator[dict[str, bytes]]:
    for first in range(0, total_bytes // len(_FILLER), _FILLERS_PER_CALL):
        yield {f"filler:{number}": _FILLER for number in range(first, first + _FILLERS_PER_CALL)}

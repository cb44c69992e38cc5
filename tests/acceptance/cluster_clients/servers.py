"""A real Redis Cluster, and a dynacache cluster with TLS, a token and data directories."""

import contextlib
import os
import random
import socket

import redis

import dynacache
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from dynacache.common.tls.authority import Authority
from dynacache.common.wire.credentials import format_token, verifier_of
from dynacache.core.observability.restart_gate import why_incomplete
from tests.acceptance.cluster_clients.drivers import Endpoint
from tests.processes.nodes import HOST, PATIENT_NODE, until

NAMESPACE = "cluster"
FOUNDERS = ("a", "b", "c")
JOINER = "d"
"""The machine that has workers."""
PATIENCE_S = 90
_SECRET = "the-secret-of-the-cluster-clients"
_WORKERS = 2
_SETTINGS = (
    "cluster.partition_count=128",
    "repair.exchange_interval_s=2",
    "repair.confirm_s=0.3",
    "repair.young_ms=500",
    "network.hello_timeout_s=60",
)
"""They shorten the join, and the time that a restarted node needs to catch up. Java's first handshake is slow."""


@contextlib.contextmanager
def redis_cluster(program):
    """Yield the endpoint of three primaries."""
    free = free_ports(6)
    ports = dict(zip(free[:3], free[3:], strict=True))
    with ProcessGroup() as group, contextlib.ExitStack() as stack:
        primaries = []
        for index, (port, bus_port) in enumerate(ports.items()):
            options = f"--bind {HOST} --port {port} --cluster-enabled yes --cluster-port {bus_port}"
            server = group.start(f"redis-{port}", [program, *options.split(), "--cluster-config-file", f"{port}.conf"])
            until(lambda server=server: "Ready to accept connections" in server.said(), PATIENCE_S, "Redis starts")
            primary = stack.enter_context(redis.Redis(HOST, port))
            primary.execute_command("CLUSTER", "ADDSLOTSRANGE", 16384 * index // 3, 16384 * (index + 1) // 3 - 1)
            for other in primaries:
                other.execute_command("CLUSTER", "MEET", HOST, port, bus_port)
            primaries.append(primary)
        for primary in primaries:
            until(lambda each=primary: each.cluster("INFO")["cluster_state"] == "ok", PATIENCE_S, "Redis has all slots")
        yield Endpoint(free[0])


def _consecutive_ports(count):
    """Return the first of some free ports, below those that `free_ports` gives to other tests."""
    while True:
        first = random.randrange(12_000, 19_000)
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            for port in range(first, first + count):
                stack.enter_context(socket.create_server((HOST, port)))
            return first


class Cluster:
    """Each machine has consecutive ports: the native ones of its workers, and then their cluster ports."""

    def __init__(self, nodes):
        self._nodes = nodes
        self._running = {}
        names = (*FOUNDERS, JOINER)
        first = _consecutive_ports(2 * _WORKERS * len(names))
        self._ports = {name: first + 2 * _WORKERS * index for index, name in enumerate(names)}
        authority = Authority.create()
        self._ca_file = str(authority.save(nodes.folder, "ca")[0])
        authority.issue("node", (HOST,), 30).save(nodes.folder, "node")
        self._token = format_token(os.urandom(32))
        self.endpoint = Endpoint(self._cluster_ports(FOUNDERS[0])[0], self._token, self._ca_file)

    def _address(self, name):
        return f"{HOST}:{self._ports[name]}"

    def _cluster_ports(self, name):
        first = self._ports[name] + _WORKERS
        return range(first, first + (_WORKERS if name == JOINER else 1))

    def client(self, **options):
        addresses = [self._address(name) for name in FOUNDERS]
        return dynacache.Client(addresses, secret=_SECRET, tls=self._ca_file, timeout=30, lazy=True, **options)

    def found(self):
        self.start(*FOUNDERS)
        grant = {"name": "shop", "role": "write", "namespaces": [NAMESPACE], "hash": verifier_of(self._token).hex()}
        with self.client() as admin:
            settings = {"slots": True, "eviction": "noeviction"}
            _until_accepted(lambda: admin.namespace(NAMESPACE).configure(settings, level="all"), "the layout")
            _until_accepted(lambda: admin.command("token_create", grant), "the token")
        self.await_slot_maps()

    def start(self, *names):
        """Start machines, and wait until they pass the check of a rolling restart."""
        folder = self._nodes.folder
        for name in names:
            options = {
                "name": name,
                "seed": ",".join(self._address(other) for other in FOUNDERS if other != name),
                "resp-cluster-port": self._cluster_ports(name)[0],
                "secret": _SECRET,
                "data-dir": folder / f"data-{name}",
                "tls-cert": folder / "node.pem",
                "tls-key": folder / "node-key.pem",
                "tls-ca": self._ca_file,
            }
            role = ("--join", f"--workers={_WORKERS}") if name == JOINER else (f"--founders={len(FOUNDERS)}",)
            flags = [f"--{option}={value}" for option, value in options.items()]
            flags += [f"--set={setting}" for setting in _SETTINGS]
            self._running[name] = self._nodes.start(self._ports[name], *role, *flags, *PATIENT_NODE)
        with self.client(fail_fast=True) as admin:
            for name in names:
                until(lambda name=name: self._is_complete(admin, name), PATIENCE_S, f"{name} is complete", 0.2)

    def _is_complete(self, admin, name):
        process = self._running[name]
        assert process.popen.poll() is None, process.said()
        try:
            reports = [admin.report("ready", address=f"{HOST}:{port - _WORKERS}") for port in self._cluster_ports(name)]
        except dynacache.DynacacheError:
            return False
        return all(report["ready"] and not why_incomplete(report) for report in reports)

    def kill(self, name):
        self._running.pop(name).kill()

    def stop(self, name):
        process = self._running.pop(name)
        process.terminate()
        assert process.exit_code() == 0, process.said()

    def founder_without_first_slot(self):
        with redis.Redis(**self.endpoint.redis_py_options()) as node:
            (_, _, (_, port, _)), *_ = node.execute_command("CLUSTER", "SLOTS")
        return next(name for name in FOUNDERS if port not in self._cluster_ports(name))

    def await_slot_maps(self):
        """Wait until the slot map of each running node names exactly the running nodes."""
        ports = {port for name in self._running for port in self._cluster_ports(name)}
        for port in ports:
            with redis.Redis(**{**self.endpoint.redis_py_options(), "port": port}) as node:
                until(lambda node=node: _mapped_ports(node) == ports, PATIENCE_S, f"the slot map at {port}", 0.2)


def _until_accepted(change, what):
    """New nodes refuse some changes until they have agreed on the protocol version."""

    def is_accepted():
        with contextlib.suppress(dynacache.DynacacheError):
            change()
            return True
        return False

    until(is_accepted, PATIENCE_S, f"{what} is accepted", 0.2)


def _mapped_ports(node):
    try:
        return {primary[1] for _, _, primary in node.execute_command("CLUSTER", "SLOTS")}
    except redis.RedisError:
        return None

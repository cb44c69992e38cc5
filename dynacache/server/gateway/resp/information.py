"""The fields of ``INFO`` and ``CONFIG GET``. Settings are the selected database's, and counters the node's.

- ``maxmemory_policy`` is ``noeviction``, or ``allkeys-`` and the policy. ``s3fifo`` is reported as ``allkeys-lru``, and
  ``eviction_policy`` has the exact name.
- ``maxmemory`` and ``used_memory`` are ``--memory`` and the resident memory, or without it the store's limit and size.
  For a database with a ``memory_share``, or a strong one, they are its quota and the size of the entries under that.
- ``appendonly`` and ``aof_enabled`` say that the node has a data directory, and that the database is persistent.
- ``keyspace_hits`` and ``keyspace_misses`` count the reads of any protocol at the node that coordinates them. Of the
  writes, only ``GETEX`` counts. ``evicted_keys`` and ``expired_keys`` are counted at each replica.
- The byte counters of the network include native clients and other nodes.
- ``commandstats`` counts calls, including refused ones. A subcommand counts as its command. Its times are always 0.
  A refused command or subcommand also has ``rejected_calls``, ``failed_calls`` (always 0) and ``last_client``.

Fields about Redis's allocator, latency, RDB files and replication offsets are absent.
"""

import os
from contextlib import closing
from typing import Final, NamedTuple

import attrs
import trio

from dynacache.common.entropy import draw_random, monotonic_now
from dynacache.common.namespaces.names import DEFAULT
from dynacache.common.namespaces.notifications import notifying_namespace
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.wire.limits import STRONG_VALUE_LIMIT_BYTES
from dynacache.core.observability.slow_log import ENTRIES_LIMIT
from dynacache.core.redis.client import Shared
from dynacache.core.redis.mapping import DATABASES
from dynacache.core.redis.statistics import command_statistics
from dynacache.server.gateway.resp.connections import RespListener
from dynacache.server.memory import ResidentMemory
from dynacache.server.server import Server

Fields = dict[str, object]

_DAY_S: Final = 86_400
_REDIS_POLICIES: Final = {"noeviction": "noeviction", "s3fifo": "allkeys-lru"}
"""The others are ``allkeys-`` and their name. None is ``volatile-``, because each can evict a key without a TTL."""


class _Quota(NamedTuple):
    """The limit at which a database evicts or refuses writes, and what counts toward it."""

    used_bytes: int
    limit_bytes: int


@attrs.define(eq=False)
class Information:
    """Describes one node to Redis clients."""

    server: Server
    listener: RespListener
    shared: Shared
    port: int
    started_s: float = attrs.field(factory=monotonic_now, init=False)
    run_id: str = attrs.field(factory=lambda: draw_random().randbytes(20).hex(), init=False)
    _commands_per_s: int = attrs.field(default=0, init=False)

    async def measure_rate(self) -> None:
        """Update ``instantaneous_ops_per_sec`` every second, until cancelled."""
        while True:
            before = self._command_count()
            began_s = monotonic_now()
            await trio.sleep(1)
            self._commands_per_s = round((self._command_count() - before) / (monotonic_now() - began_s))

    def settings(self, namespace: str) -> Fields:
        """Return the parameters of ``CONFIG GET``."""
        config = self.server.config
        is_strong = self._namespace(namespace).is_strong
        value_limit_bytes = config.memory.value_limit_bytes
        if is_strong:
            value_limit_bytes = min(value_limit_bytes, STRONG_VALUE_LIMIT_BYTES)
        return {
            "appendonly": "yes" if self._is_logged(namespace) else "no",
            "appendfsync": "always" if is_strong else config.persistence.fsync,
            "save": "",
            "databases": DATABASES,
            "maxclients": self.server.loop.transport.capacity.client_limit,
            "maxmemory": self._quota(namespace).limit_bytes,
            "maxmemory-policy": self._redis_policy(namespace),
            "notify-keyspace-events": self._namespace(notifying_namespace(namespace)).notify_keyspace_events,
            "port": self.port,
            "proto-max-bulk-len": value_limit_bytes,
            "slowlog-log-slower-than": round(config.observability.slow_request_ms * 1000),
            "slowlog-max-len": ENTRIES_LIMIT,
            "timeout": 0,
        }

    def sections(self, namespace: str) -> dict[str, Fields]:
        """Return the fields of ``INFO`` by section."""
        times = os.times()
        calls = self.shared.calls.by_name(self._command_count())
        return {
            "Server": self._process(),
            "Clients": self._clients(),
            "Memory": self._memory(namespace),
            "Persistence": self._persistence(namespace),
            "Stats": self._traffic() | self._activity(namespace) | self._tracking(),
            "Replication": {"role": "master", "connected_slaves": 0},
            "CPU": {"used_cpu_sys": f"{times.system:.6f}", "used_cpu_user": f"{times.user:.6f}"},
            "Commandstats": {f"cmdstat_{name}": command_statistics(count) for name, count in calls.items()},
            "Cluster": {"cluster_enabled": 0},
        }

    def _process(self) -> Fields:
        uptime_s = int(monotonic_now() - self.started_s)
        return {
            "redis_version": self.server.config.resp.reported_version,
            "server_name": "dynacache",
            "redis_mode": "standalone",
            "arch_bits": 64,
            "process_id": os.getpid(),
            "run_id": self.run_id,
            "tcp_port": self.port,
            "uptime_in_seconds": uptime_s,
            "uptime_in_days": uptime_s // _DAY_S,
        }

    def _clients(self) -> Fields:
        return {
            "connected_clients": len(self.listener.connections),
            "blocked_clients": len({each for waiting in self.shared.blocked.values() for each in waiting}),
            "tracking_clients": len(self.shared.tracking.connections),
            "maxclients": self.server.loop.transport.capacity.client_limit,
        }

    def _memory(self, namespace: str) -> Fields:
        node = self.server.node
        held = {} if node is None else node.namespace_admin.held()
        used_bytes, limit_bytes = self._quota(namespace)
        return {
            "used_memory": used_bytes,
            "used_memory_human": f"{used_bytes / 2**20:.2f}M",
            "used_memory_rss": _resident_bytes(),
            "used_memory_dataset": held[namespace].size_bytes if namespace in held else 0,
            "maxmemory": limit_bytes,
            "maxmemory_human": f"{limit_bytes / 2**20:.2f}M",
            "maxmemory_policy": self._redis_policy(namespace),
            "eviction_policy": self._policy(namespace),
        }

    def _persistence(self, namespace: str) -> Fields:
        node = self.server.node
        disk = {} if node is None or not self._is_logged(namespace) else node.reports.disk_statistics()
        return {
            "loading": int(node is None),
            "aof_enabled": int(self._is_logged(namespace)),
            "aof_last_write_status": "err" if disk.get("disk_failed") else "ok",
            "aof_current_size": disk.get("disk_log_bytes", 0),
        }

    def _traffic(self) -> Fields:
        listener = self.listener
        traffic = self.server.loop.transport.traffic
        return {
            "total_connections_received": listener.accepted,
            "total_commands_processed": self._command_count(),
            "instantaneous_ops_per_sec": self._commands_per_s,
            "total_net_input_bytes": traffic.received_bytes,
            "total_net_output_bytes": traffic.sent_bytes,
            "rejected_connections": traffic.refused,
        }

    def _command_count(self) -> int:
        return self.listener.commands + sum(each.session.commands for each in self.listener.connections.values())

    def _tracking(self) -> Fields:
        table = self.shared.tracking
        return {
            "tracking_total_keys": table.key_count,
            "tracking_total_items": sum(len(each.keys) for each in table.connections),
            "tracking_total_prefixes": len({prefix for each in table.connections for prefix in each.options.prefixes}),
        }

    def _activity(self, namespace: str) -> Fields:
        node = self.server.node
        if node is None:
            return dict.fromkeys(("expired_keys", "evicted_keys", "keyspace_hits", "keyspace_misses"), 0)
        channels_of = DEFAULT if namespace.isdigit() else namespace  # numbered databases share their channels
        return {
            "expired_keys": node.engine.expired,
            "evicted_keys": node.engine.evicted,
            "keyspace_hits": node.counters.hits,
            "keyspace_misses": node.counters.misses,
            "pubsub_channels": node.push.channels.subscribed_count(channels_of, are_patterns=False),
            "pubsub_patterns": node.push.channels.subscribed_count(channels_of, are_patterns=True),
        }

    def _quota(self, namespace: str) -> _Quota:
        config = self.server.config
        node = self.server.node
        settings = self._namespace(namespace)
        if node is not None and settings.is_strong:
            return _Quota(node.strong.group.acceptor.used_bytes, node.strong.group.limit_bytes)
        if node is not None and settings.memory_share:
            policy = node.engine.groups.policy_of(node.namespaces.head(namespace))
            return _Quota(policy.entry_bytes, int(settings.memory_share * node.engine.admission.entries_limit_bytes))
        if config.memory.limit_bytes:
            return _Quota(_resident_bytes(), config.memory.limit_bytes)
        return _Quota(0 if node is None else node.engine.budget.used_bytes, config.storage.limit_bytes)

    def _namespace(self, name: str) -> NamespaceSettings:
        node = self.server.node
        return NamespaceSettings() if node is None else node.namespaces.named(name)

    def _is_logged(self, namespace: str) -> bool:
        return self.server.disk is not None and self._namespace(namespace).persistent

    def _policy(self, namespace: str) -> str:
        settings = self._namespace(namespace)
        return "noeviction" if settings.is_strong else settings.eviction or self.server.config.storage.eviction

    def _redis_policy(self, namespace: str) -> str:
        policy = self._policy(namespace)
        return _REDIS_POLICIES.get(policy, f"allkeys-{policy}")


def _resident_bytes() -> int:
    with closing(ResidentMemory()) as memory:
        return memory.bytes() or 0

"""Says what would not work after a move from Redis. It reads every key as an import does, and writes nothing."""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.cli.backup.cluster import STRONG, Cluster
from dynacache.cli.backup.redis_source import Destination, RedisSource, Skipped, is_replica
from dynacache.cli.output import plural
from dynacache.common.datatypes.operations import HASH, LIST
from dynacache.common.entropy import wall_ms_now
from dynacache.common.formatting import format_bytes
from dynacache.common.namespaces.names import DEFAULT, ZERO
from dynacache.common.namespaces.notifications import SETTING, notifying_namespace
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.wire.limits import NEARLY_FULL_SHARE, STRONG_VALUE_LIMIT_BYTES
from dynacache.common.wire.messages import VALUE_LIMIT_BYTES
from dynacache.config import Config
from dynacache.core.backup.entries import Entry, unpack_entry
from dynacache.core.coordinator.transaction.backlogs import COUNTED_SHARE
from dynacache.core.observability.conditions import colocation_command, database_of
from dynacache.core.redis import commands as _handlers  # noqa: F401  (they fill the command table)
from dynacache.core.redis.mapping import DATABASES, namespace_of_database
from dynacache.core.redis.table import COMMANDS, UNSUPPORTED
from dynacache.core.versioning.collections.cells import CELL_BYTES

_LIBRARIES: Final = {
    "Celery": rb".*_kombu\.binding\.",
    "Dramatiq": rb"dramatiq:",
    "arq": rb"arq:",
    "Django Channels": rb"asgi:group:",
    "django-cacheops": rb"conj:",
    "Redisson": rb"redisson_",
    "the sliding windows of limits": rb"LIMITS:\{",
}
"""The libraries that need colocation, with the beginning of their keys."""
_OF_LIBRARY: Final = re.compile(b"|".join(_LIBRARIES.values()))
_TOOL_FEATURES: Final = (
    "Modules",
    "Redis's replication and migration",
    "Redis's storage formats",
    "Server administration commands",
)
_OF_TOOLS: Final = frozenset(name for feature in _TOOL_FEATURES for name in UNSUPPORTED[feature].split())
"""Commands that replicas, monitoring and operators send, and applications seldom do."""
_SENT_BY_IMPORT: Final = "HPTTL"
_KEY_BYTES: Final = 90
"""About what a replica takes besides its key and value."""
_MEMBER_BYTES: Final = CELL_BYTES + 8
"""About what a member takes besides its name and value."""
_POSITION_BYTES: Final = 18
"""What orders an element of a list."""


@attrs.frozen
class Target:
    """What the check needs to know of the cluster. The defaults stand for one that has not been started."""

    namespaces: Mapping[str, Any] = attrs.field(factory=dict)
    """The rows of the report ``namespaces``, by name."""
    free_bytes: Sequence[int] = ()
    """Of each node."""
    value_limit_bytes: int = VALUE_LIMIT_BYTES
    replication_factor: int = Config().cluster.replication_factor
    has_disks: bool = False

    @classmethod
    def of(cls, cluster: Cluster) -> "Target":
        """Ask a running cluster."""
        nodes = list(cluster.reports("node").values()) or [cluster.client.report("node")]
        limits = [each.get("value_limit_bytes", VALUE_LIMIT_BYTES) for each in cluster.reports("backup").values()]
        return cls(
            {row["name"]: row for row in cluster.client.report("namespaces")["namespaces"]},
            [max(0, node["limit_bytes"] - node["used_bytes"]) for node in nodes],
            min(limits, default=VALUE_LIMIT_BYTES),
            cluster.client.report("status")["replication_factor"],
            all("disk_failed" in each for each in cluster.reports("statistics").values()),
        )

    def settings(self, namespace: str) -> Mapping[str, Any]:
        """Return a namespace's settings."""
        return {**NamespaceSettings().to_map(), **self.namespaces.get(namespace, {}).get("settings", {})}

    def evicts(self, namespace: str) -> bool:
        """Return whether a full node evicts a namespace's keys."""
        row = self.namespaces.get(namespace) or self.namespaces.get(DEFAULT, {})
        return bool(row.get("evicts", True))

    def copies(self, namespace: str) -> int:
        """Return how many replicas a namespace's keys have."""
        factor: int = self.settings(namespace)["replication_factor"] or self.replication_factor
        return min(factor, len(self.free_bytes) or factor)


@attrs.define
class _Contents:
    """What the keys of one database amount to."""

    size_bytes: int = 0
    backlog_bytes: int = 0
    has_list: bool = False
    libraries: set[str] = attrs.field(factory=set)


@attrs.define(eq=False)
class Check:
    """Call `database` for each database, then `gaps`, `commands` and `memory`. The source counts the unusable keys."""

    source: RedisSource
    target: Target
    problems: list[str] = attrs.field(factory=list, init=False)
    warnings: list[str] = attrs.field(factory=list, init=False)
    keys: int = attrs.field(default=0, init=False)
    needed_bytes: int = attrs.field(default=0, init=False)
    """For all replicas."""
    _colocated_bytes: Counter[int] = attrs.field(factory=Counter, init=False)
    _spread: list[str] = attrs.field(factory=list, init=False)
    """The namespaces whose keys will be in different partitions."""

    @property
    def free_bytes(self) -> int | None:
        """The free memory of all nodes, if there are any."""
        return sum(self.target.free_bytes) if self.target.free_bytes else None

    def database(self, number: int, into: str | None, advance: Callable[[int], None]) -> None:
        """Check a database against the limits and settings of its namespace, which ``into`` may name."""
        target = self.target
        zero = ZERO if target.settings(ZERO).get("database_zero") else DEFAULT
        namespace = namespace_of_database(number, zero) if into is None else into
        if into is None and number >= DATABASES:
            self.problems.append(
                f"database {number} cannot be selected, because SELECT takes 0 to {DATABASES - 1}; import it with"
                " --namespace and a free number, and change the application's URL"
            )
        settings = target.settings(namespace)
        contents = self._read(number, namespace, advance)
        self.needed_bytes += contents.size_bytes * target.copies(namespace)
        is_spread = not (settings.get("colocated") or settings.get("slots"))
        if settings.get("colocated"):
            self._colocated_bytes[number] = contents.size_bytes
        if is_spread:
            self._spread.append(namespace)
        needs_colocation = is_spread and contents.libraries
        if needs_colocation:
            self.problems.append(
                f"database {number} has keys of {', '.join(sorted(contents.libraries))}, so it probably needs"
                f" colocation; before the import, run {_colocating([namespace])}"
            )
        is_queue = needs_colocation or (settings.get("colocated") and not target.evicts(namespace))
        room_bytes = int(NEARLY_FULL_SHARE * target.value_limit_bytes)
        if is_queue and contents.has_list and contents.backlog_bytes > room_bytes:
            self.problems.append(
                f"the large lists and hashes of database {number} take {format_bytes(contents.backlog_bytes)}, and"
                f" pushes are refused from {format_bytes(room_bytes)}; let the queues drain, or give each a database"
            )
        self._compare_settings(number, namespace)

    def _read(self, number: int, namespace: str, advance: Callable[[int], None]) -> _Contents:
        contents = _Contents()
        is_strong = self.target.settings(namespace)["mode"] == STRONG
        for item in self.source.items(number, Destination(namespace, 0, False, wall_ms_now), advance):
            entry = unpack_entry(item.entry)
            size_bytes = self._measure(item.key, entry, is_strong=is_strong)
            contents.size_bytes += size_bytes
            contents.has_list |= entry.type_code == LIST
            if entry.type_code in (LIST, HASH) and size_bytes > COUNTED_SHARE * self.target.value_limit_bytes:
                contents.backlog_bytes += size_bytes
            if _OF_LIBRARY.match(item.key):
                contents.libraries.update(name for name, start in _LIBRARIES.items() if re.match(start, item.key))
            advance(1)
        return contents

    def _compare_settings(self, number: int, namespace: str) -> None:
        redis = self.source.settings()
        target = self.target
        is_saved = target.has_disks and target.settings(namespace)["persistent"]
        if (redis.get("aof_enabled") or redis.get("save")) and not is_saved:
            self.warnings.append(f"Redis saves database {number} to disk, and the cluster would not; see --data-dir")
        if not redis.get("maxmemory_policy", "allkeys").startswith("allkeys") and target.evicts(namespace):
            self.warnings.append(
                f"Redis keeps keys of database {number} that a full cluster would evict; unless it is a"
                f" cache, run `dynacache namespaces set {namespace or '.'} --eviction noeviction`"
            )
        has_events = target.settings(notifying_namespace(namespace)).get(SETTING)
        if redis.get("notify-keyspace-events") and not has_events:
            self.problems.append(
                f"Redis sends keyspace notifications for database {number}; the cluster sends those of del, expired"
                " and evicted, after `CONFIG SET notify-keyspace-events`"
            )

    def _measure(self, key: bytes, entry: Entry, *, is_strong: bool) -> int:
        """Return the memory that one replica of a key takes, or count it as skipped."""
        size_bytes = _stored_bytes(entry)
        limit_bytes = STRONG_VALUE_LIMIT_BYTES if is_strong else self.target.value_limit_bytes
        if is_strong and entry.members:
            self.source.skip(Skipped(key, "a strong namespace holds no collections"))
        elif size_bytes > limit_bytes:
            self.source.skip(Skipped(key, f"larger than the limit of {format_bytes(limit_bytes)}"))
        else:
            self.keys += 1
            return _KEY_BYTES + len(key) + size_bytes
        return 0

    def gaps(self) -> None:
        """Warn of what Redis does not tell."""
        redis = self.source.settings()
        if "notify-keyspace-events" not in redis:
            self.warnings.append("Redis refuses CONFIG GET, so keyspace notifications and snapshots were not checked")
        if "role" not in redis:
            self.warnings.append("Redis refuses INFO, so its eviction policy and its append-only file were not checked")
        if is_replica(redis):
            self.warnings.append(
                "Redis is a replica, so the commands and settings of its primary were not checked; check the primary"
            )

    def commands(self) -> None:
        """Check the commands that Redis has run since it started, or since ``CONFIG RESETSTAT``."""
        calls = self.source.command_calls()
        if calls is None:
            self.warnings.append("Redis refuses INFO commandstats, so the application's commands were not checked")
            return
        # Before Redis 7, the statistics do not name subcommands.
        known = {name for each in COMMANDS.values() for name in (each.name, each.name.partition("|")[0])}
        unknown = {name: count for name, count in calls.items() if count and name not in {*known, _SENT_BY_IMPORT}}
        of_tools = {name: count for name, count in unknown.items() if "|" in name or name in _OF_TOOLS}
        if others := {name: count for name, count in unknown.items() if name not in of_tools}:
            self.problems.append(f"Redis has run unsupported commands: {_listed(others)}")
        if of_tools:
            self.warnings.append(f"Redis has run unsupported commands, probably for tools: {_listed(of_tools)}")
        remedy = f"several keys without a common hash tag, run {_colocating(self._spread)} before the import"
        if self._spread and calls.get("WATCH"):
            self.problems.append(f"Redis has run WATCH; if such a transaction uses {remedy}")
        if self._spread and any(count for name, count in calls.items() if name.startswith("EVAL")):
            self.warnings.append(f"Redis has run Lua scripts; if one uses {remedy}")

    def memory(self) -> None:
        """Compare the size of the keys with the nodes' free memory."""
        if self.free_bytes is None:
            return
        if self.needed_bytes > self.free_bytes:
            self.problems.append("the keys do not fit; raise --memory, or add nodes")
        self.problems += [
            f"database {number} is colocated, and its {format_bytes(size_bytes)} do not fit on one node; raise --memory"
            for number, size_bytes in self._colocated_bytes.items()
            if size_bytes > min(self.target.free_bytes)
        ]


def _colocating(namespaces: Sequence[str]) -> str:
    return " or ".join(f"`{colocation_command(database_of(each))}`" for each in namespaces)


def _stored_bytes(entry: Entry) -> int:
    """Return about what counts toward the limit of a value."""
    cell_bytes = _MEMBER_BYTES + (_POSITION_BYTES if entry.type_code == LIST else 0)
    return len(entry.values[0].payload) + sum(cell_bytes + len(name) + len(value) for name, value in entry.members)


def _listed(calls: Mapping[str, int]) -> str:
    return ", ".join(f"{name.replace('|', ' ')} ({plural(count, 'call')})" for name, count in sorted(calls.items()))

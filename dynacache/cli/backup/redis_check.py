"""Says what would not work after a move from Redis. It reads every key as an import does, and writes nothing."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs

from dynacache.cli.backup.cluster import STRONG, Cluster
from dynacache.cli.backup.format import Item
from dynacache.cli.backup.redis_source import Destination, RedisSource, Skipped
from dynacache.cli.output import plural
from dynacache.common.datatypes.operations import LIST
from dynacache.common.formatting import format_bytes
from dynacache.common.wire.limits import STRONG_VALUE_LIMIT_BYTES
from dynacache.common.wire.messages import VALUE_LIMIT_BYTES
from dynacache.core.backup.entries import Entry, unpack_entry
from dynacache.core.observability.conditions import colocation_command, database_of
from dynacache.core.redis import commands as _handlers  # noqa: F401  (they fill the command table)
from dynacache.core.redis.table import COMMANDS, UNSUPPORTED
from dynacache.core.versioning.collections.cells import CELL_BYTES

_LIBRARIES: Final = {
    b"_kombu.binding.": "Celery",
    b"dramatiq:": "Dramatiq",
    b"arq:": "arq",
    b"asgi:group:": "Django Channels",
    b"conj:": "django-cacheops",
    b"redisson_": "Redisson",
}
"""The libraries that need colocation, by a prefix of their keys."""
_PREFIXES: Final = tuple(_LIBRARIES)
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


@attrs.define(eq=False)
class Check:
    """Call `database` for each database, and then `commands` and `memory`. The source counts the unusable keys."""

    source: RedisSource
    cluster: Cluster
    problems: list[str] = attrs.field(factory=list, init=False)
    warnings: list[str] = attrs.field(factory=list, init=False)
    keys: int = attrs.field(default=0, init=False)
    needed_bytes: int = attrs.field(default=0, init=False)
    """For all replicas."""
    free_bytes: int = attrs.field(default=0, init=False)
    _colocated_bytes: Counter[int] = attrs.field(factory=Counter, init=False)
    _spread: list[int] = attrs.field(factory=list, init=False)
    """The databases whose keys will be in different partitions."""
    _nodes: list[dict[str, Any]] = attrs.field(init=False)
    _value_limit_bytes: int = attrs.field(init=False)
    _replication_factor: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._nodes = list(self.cluster.reports("node").values()) or [self.cluster.client.report("node")]
        limits = [each.get("value_limit_bytes", VALUE_LIMIT_BYTES) for each in self.cluster.reports("backup").values()]
        self._value_limit_bytes = min(limits, default=VALUE_LIMIT_BYTES)
        self._replication_factor = self.cluster.client.report("status")["replication_factor"]

    def database(self, number: int, into: Destination, advance: Callable[[int], None]) -> None:
        """Check the keys of a database against the limits and settings of its namespace."""
        settings = self.cluster.client.namespace(into.namespace).settings()["settings"]
        libraries: set[str] = set()
        size_bytes = 0
        for item in self.source.items(number, into, advance):
            size_bytes += self._measure(item, is_strong=settings["mode"] == STRONG)
            if item.key.startswith(_PREFIXES):
                libraries.update(name for prefix, name in _LIBRARIES.items() if item.key.startswith(prefix))
            advance(1)
        self.needed_bytes += size_bytes * min(
            settings["replication_factor"] or self._replication_factor, len(self._nodes)
        )
        if settings.get("colocated"):
            self._colocated_bytes[number] = size_bytes
        elif not settings.get("slots"):
            self._spread.append(number)
            if libraries:
                self.problems.append(
                    f"database {number} has keys of {', '.join(sorted(libraries))}, so it probably needs colocation;"
                    f" before the import, run `{colocation_command(database_of(into.namespace))}`"
                )

    def _measure(self, item: Item, *, is_strong: bool) -> int:
        """Return the memory that one replica of a key takes, or count it as skipped."""
        entry = unpack_entry(item.entry)
        size_bytes = _stored_bytes(entry)
        limit_bytes = STRONG_VALUE_LIMIT_BYTES if is_strong else self._value_limit_bytes
        if is_strong and entry.members:
            self.source.skip(Skipped(item.key, "a strong namespace holds no collections"))
        elif size_bytes > limit_bytes:
            self.source.skip(Skipped(item.key, f"larger than the limit of {format_bytes(limit_bytes)}"))
        else:
            self.keys += 1
            return _KEY_BYTES + len(item.key) + size_bytes
        return 0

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
        if self._spread and any(count for name, count in calls.items() if name.startswith("EVAL")):
            self.warnings.append(
                "Redis has run Lua scripts; if one uses several keys without a common hash tag, its database needs"
                f" colocation (not colocated: {', '.join(map(str, self._spread))})"
            )

    def memory(self) -> None:
        """Compare the size of the keys with the nodes' free memory."""
        free = [max(0, node["limit_bytes"] - node["used_bytes"]) for node in self._nodes]
        self.free_bytes = sum(free)
        if self.needed_bytes > self.free_bytes:
            self.problems.append("the keys do not fit; raise --memory, or add nodes")
        self.problems += [
            f"database {number} is colocated, and its {format_bytes(size_bytes)} do not fit on one node; raise --memory"
            for number, size_bytes in self._colocated_bytes.items()
            if size_bytes > min(free)
        ]


def _stored_bytes(entry: Entry) -> int:
    """Return about what counts toward the limit of a value."""
    cell_bytes = _MEMBER_BYTES + (_POSITION_BYTES if entry.type_code == LIST else 0)
    return len(entry.values[0].payload) + sum(cell_bytes + len(name) + len(value) for name, value in entry.members)


def _listed(calls: Mapping[str, int]) -> str:
    return ", ".join(f"{name.replace('|', ' ')} ({plural(count, 'call')})" for name, count in sorted(calls.items()))

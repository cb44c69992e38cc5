"""Namespace settings, and their form in the catalogue: a msgpack map of what differs from the defaults.

An operator's changes are validated. Settings from another node are never rejected: fields of a later release are
kept and passed on, and an invalid value is replaced by the default. An empty value means a dropped namespace.

A write without a TTL gets ``default_ttl_ms``. ``maximum_ttl_ms`` then caps it, even if it asked for no expiry.
Asking for more is not an error, because the cap is the namespace's guarantee and callers need not know it.
"""

from collections.abc import Mapping
from typing import Any, Final, Self

import attrs
import msgpack

from dynacache.common.namespaces.names import FACTOR_LIMIT, layout_of
from dynacache.common.namespaces.notifications import FLAGS, SETTING, are_flags, normalized, refuse_unsent
from dynacache.errors import InvalidRequest

GROUPS_LIMIT: Final = 64
"""The most namespaces with their own eviction policy or memory share (see `storage.eviction`)."""

NEVER_MS: Final = -1
"""The TTL of a write that never expires, regardless of the namespace's default."""

_MODES: Final = ("causal", "last_write_wins", "strong")
_NOT_FOR_STRONG: Final = (
    "sliding",
    "eviction",
    "memory_share",
    "key_events",
    "notify_keyspace_events",
    "replication_factor",
    "colocated",
    "slots",
)
_LEVELS: Final = ("", "one", "quorum", "strict_quorum", "all")
_POLICIES: Final = ("", "s3fifo", "lru", "lfu", "ttl", "random", "noeviction")
_COMPRESSIONS: Final = ("", "zstandard")
_TTL_LIMIT_MS: Final = 100 * 365 * 24 * 3600 * 1000
_UNKNOWN_LIMIT: Final = 32


def _expect(field: str, value: object, is_right: bool, expected: str) -> None:
    if not is_right:
        raise InvalidRequest(f"{field}: got {value!r:.80}, expected {expected}")


def _one_of(field: str, value: object, names: tuple[str, ...]) -> None:
    shown = ", ".join(name or '""' for name in names)
    _expect(field, value, isinstance(value, str) and value in names, f"one of {shown}")


@attrs.frozen
class NamespaceSettings:
    """The settings of one namespace. Empty or 0 means the node's configuration.

    - ``mode``: "causal" keeps concurrent values as siblings, "last_write_wins" keeps the newest and counts the
      others, and "strong" makes every operation linearizable.
    - ``default_read_level``, ``default_write_level``, ``default_ttl_ms``: for requests that specify none.
    - ``maximum_ttl_ms``: caps every TTL.
    - ``sliding``: reads renew the TTL.
    - ``eviction``: the eviction policy.
    - ``memory_share``: the largest share of the entries' bytes, or 0 for no cap.
    - ``key_events``: clients may subscribe to changes.
    - ``compression``: how clients compress large values.
    - ``replication_factor``: 0 for the cluster's. It cannot be changed later.
    - ``persistent``: nodes with a data directory write its entries to disk.
    - ``colocated``: all its keys share one partition. It changes only while the namespace is empty.
    - ``slots``: its keys are partitioned by Redis Cluster hash slot. It too changes only while the namespace is empty.
    - ``database_zero``: Redis database 0 is this namespace. Only a colocated namespace named "0" can have it.
    - ``notify_keyspace_events``: the keyspace notifications that Redis clients get, in Redis's letters.
    """

    mode: str = "causal"
    default_read_level: str = ""
    default_write_level: str = ""
    default_ttl_ms: int = 0
    maximum_ttl_ms: int = 0
    sliding: bool = False
    eviction: str = ""
    memory_share: float = 0.0
    key_events: bool = False
    compression: str = ""
    replication_factor: int = 0
    persistent: bool = True
    colocated: bool = False
    slots: bool = False
    notify_keyspace_events: str = ""
    database_zero: bool = False
    unknown: tuple[tuple[str, Any], ...] = ()
    """Fields of a later release, kept."""
    read_level: int = attrs.field(init=False, eq=False, default=0)
    """``default_read_level`` as a number, 0 for the node's; `write_level` likewise."""
    write_level: int = attrs.field(init=False, eq=False, default=0)
    touches_writes: bool = attrs.field(init=False, eq=False, default=False)
    """Whether a write's TTL depends on these settings."""
    is_strong: bool = attrs.field(init=False, eq=False, default=False)
    layout: int = attrs.field(init=False, eq=False, default=0)
    """The replication factor, ``colocated`` and ``slots`` as keys name them (``namespaces.names``)."""

    def __attrs_post_init__(self) -> None:
        """Validate the fields and compute the derived ones."""
        _one_of("mode", self.mode, _MODES)
        for level in ("default_read_level", "default_write_level"):
            _one_of(level, getattr(self, level), _LEVELS)
        for lifetime in ("default_ttl_ms", "maximum_ttl_ms"):
            value = getattr(self, lifetime)
            is_right = type(value) is int and 0 <= value <= _TTL_LIMIT_MS
            _expect(lifetime, value, is_right, f"milliseconds from 0 (none) to {_TTL_LIMIT_MS}")
        for switch in ("sliding", "key_events", "persistent", "colocated", "slots", "database_zero"):
            _expect(switch, getattr(self, switch), type(getattr(self, switch)) is bool, "true or false")
        _one_of("eviction", self.eviction, _POLICIES)
        share = self.memory_share
        _expect("memory_share", share, type(share) in (int, float) and 0 <= share <= 1, "a share from 0 (none) to 1")
        _one_of("compression", self.compression, _COMPRESSIONS)
        flags = self.notify_keyspace_events
        _expect("notify_keyspace_events", flags, are_flags(flags), f"some of the letters {FLAGS}")
        object.__setattr__(self, "notify_keyspace_events", normalized(flags))
        factor = self.replication_factor
        _expect(
            "replication_factor",
            factor,
            type(factor) is int and 0 <= factor <= FACTOR_LIMIT,
            f"1 to {FACTOR_LIMIT} replicas, or 0 for the cluster's default",
        )
        if self.maximum_ttl_ms and self.default_ttl_ms > self.maximum_ttl_ms:
            raise InvalidRequest(
                f"default_ttl_ms: got {self.default_ttl_ms}, expected at most maximum_ttl_ms, {self.maximum_ttl_ms}"
            )
        if self.mode == "strong" and (used := [name for name in _NOT_FOR_STRONG if getattr(self, name)]):
            raise InvalidRequest(f"mode: a strong namespace does not support {', '.join(used)}")
        if self.mode == "strong" and not self.persistent:
            raise InvalidRequest("mode: a strong namespace is always persistent on nodes with a data directory")
        if self.slots and self.colocated:
            raise InvalidRequest("slots: a namespace cannot be both colocated and partitioned by hash slot")
        object.__setattr__(self, "is_strong", self.mode == "strong")
        object.__setattr__(self, "layout", layout_of(factor, colocated=self.colocated, slots=self.slots))
        object.__setattr__(self, "read_level", _LEVELS.index(self.default_read_level))
        object.__setattr__(self, "write_level", _LEVELS.index(self.default_write_level))
        object.__setattr__(self, "touches_writes", bool(self.default_ttl_ms or self.maximum_ttl_ms or self.sliding))

    @property
    def is_group(self) -> bool:
        """Whether the store evicts and accounts for its entries separately."""
        return bool(self.eviction or self.memory_share)

    @property
    def keeps_newest(self) -> bool:
        """Whether only the newest of several concurrent values is kept."""
        return self.mode == "last_write_wins"

    def lifetime_ms(self, ttl_ms: int) -> int:
        """Return a write's effective TTL, or 0 for no expiry. ``ttl_ms`` is 0 for the default, or ``NEVER_MS``."""
        if ttl_ms == 0:
            ttl_ms = self.default_ttl_ms
        elif ttl_ms == NEVER_MS:
            ttl_ms = 0
        maximum_ms = self.maximum_ttl_ms
        return maximum_ms if maximum_ms and not 0 < ttl_ms <= maximum_ms else ttl_ms

    def kept_expiry_ms(self, expire_ms: int, now_ms: int) -> int:
        """Return the expiry time that a write keeps, or 0 for none. The key may be older than the maximum TTL."""
        latest_ms = now_ms + self.maximum_ttl_ms
        return latest_ms if self.maximum_ttl_ms and not 0 < expire_ms <= latest_ms else expire_ms

    def changed(self, options: Mapping[str, Any]) -> Self:
        """Return these settings with some options changed; raises ``InvalidRequest``."""
        for option in options:
            if option not in _NAMES:
                raise InvalidRequest(f"option: got {option!r:.80}, expected one of {', '.join(_NAMES)}")
        settings = attrs.evolve(self, **options)
        refuse_unsent(options.get(SETTING, ""))
        return settings

    def to_map(self) -> dict[str, Any]:
        """Return every setting by name."""
        return {name: getattr(self, name) for name in _NAMES}

    def to_value(self) -> bytes:
        """Encode the settings that differ from the defaults."""
        fields = {name: value for name, value in self.to_map().items() if value != getattr(DEFAULTS, name)}
        packed: bytes = msgpack.packb(dict(self.unknown) | fields)
        return packed

    @classmethod
    def from_value(cls, value: bytes) -> "NamespaceSettings":
        """Decode settings from another node, keeping unknown fields and ignoring invalid values."""
        try:
            fields = msgpack.unpackb(value, strict_map_key=False) if value else {}
        except (ValueError, TypeError, RecursionError, msgpack.UnpackException):
            return DEFAULTS
        if not isinstance(fields, dict):
            return DEFAULTS
        known = {name: field for name, field in fields.items() if isinstance(name, str) and name in _NAMES}
        later = [(name, field) for name, field in fields.items() if isinstance(name, str) and name not in _NAMES]
        settings = attrs.evolve(DEFAULTS, unknown=tuple(sorted(later, key=lambda each: each[0])[:_UNKNOWN_LIMIT]))
        for name in sorted(known, reverse=True):  # the maximum TTL before the default TTL
            try:
                settings = attrs.evolve(settings, **{name: known[name]})
            except InvalidRequest:
                continue
        return settings


DEFAULTS: Final = NamespaceSettings()
"""The settings of an unconfigured namespace."""

_NAMES: Final = tuple(field.name for field in attrs.fields(NamespaceSettings) if field.init and field.name != "unknown")

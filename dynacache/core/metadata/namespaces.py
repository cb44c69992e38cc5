"""The parsed settings of every namespace, by name and by key prefix, kept in step with the catalogue.

A namespace without an entry, or with the empty one that a drop leaves, has the defaults. ``default`` is None until the
default namespace has settings, so that its requests pay for one test only.

A namespace's replication factor is fixed by its first settings, because changing it would move all its data. Keys carry
the factor and the way of partitioning as their layout (``namespaces.names``), and the settings returned for such a key
have it.

An entry's timestamp is its version, which a change may name as a precondition. During a network partition two changes
may both succeed; the later one then wins as a whole.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import (
    COLOCATED_LAYOUTS,
    DEFAULT,
    LAYOUTS,
    NAME_AT,
    NAME_LENGTH_AT,
    SLOTTED_LAYOUTS,
    ZERO,
    bare,
    check_name,
    factor_of,
    layout_of,
    namespace_of,
    prefix,
    prefix_of,
    with_factor,
)
from dynacache.common.namespaces.settings import DEFAULTS, GROUPS_LIMIT, NamespaceSettings
from dynacache.common.placement.partitions import layout_in
from dynacache.common.wire.limits import key_too_long
from dynacache.common.wire.marker_names import parse_marker_name
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.metadata.catalogue import Catalogue, Entry
from dynacache.errors import InvalidRequest, NotReady, Overloaded
from dynacache.types import Level

NAMESPACES_LIMIT: Final = 1_000
"""The most namespaces that can have settings."""
PREFIXES_LIMIT: Final = 4_096
SETTINGS_KIND: Final = b"N"
"""The first byte of a settings record's name."""


def namespace_concerned(entry: bytes) -> str:
    """Return the namespace that a catalogue entry concerns, or the default one if the kind of entry is unknown."""
    try:
        name = entry[1:] if entry[:1] == SETTINGS_KIND else parse_marker_name(entry)[1]
        return check_name(name.decode())
    except (InvalidRequest, ValueError):
        return DEFAULT


@attrs.define(eq=False)
class Namespaces:
    """Settings by namespace. Each of ``changed`` is called with the name of a namespace whose settings changed."""

    catalogue: Catalogue
    cluster_factor: int = 0
    """The cluster's replication factor."""
    default: NamespaceSettings | None = None
    by_name: dict[str, NamespaceSettings] = attrs.field(factory=dict)
    """The namespaces that have settings."""
    changed: list[Callable[[str], None]] = attrs.field(factory=list)
    dropped: set[bytes] = attrs.field(factory=set)
    """Names of the catalogue entries of dropped namespaces."""
    any_keeps_newest: bool = False
    """Whether some namespace is last-write-wins."""
    is_known: bool = True
    """False while a restarted node may lack settings that decide where keys live. It then serves no named namespace."""
    why_unknown: str = "this node has just started and has not received the namespace settings yet"
    any_layout: bool = False
    """Whether some namespace has, or had, a layout."""
    _by_prefix: dict[bytes, NamespaceSettings] = attrs.field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.catalogue.listeners.append(self._follow)
        self.catalogue.dropped.append(self._forget)

    @property
    def database_zero(self) -> str:
        """The namespace that Redis database 0 selects."""
        return ZERO if self.named(ZERO).database_zero else DEFAULT

    def of(self, key: bytes) -> NamespaceSettings:
        """Return the settings for a qualified key; raises ``InvalidRequest`` for a malformed one."""
        if key[0]:
            return self.default or DEFAULTS
        found = self._by_prefix.get(key[: NAME_AT + key[NAME_LENGTH_AT]]) if len(key) > 1 else None
        if found is None:
            start = prefix_of(key)
            self.require_known()
            if len(self._by_prefix) >= PREFIXES_LIMIT:
                self._by_prefix.clear()
            found = self._by_prefix[start] = self._placed(start)
        size = len(key) - NAME_AT - key[NAME_LENGTH_AT]
        if not 0 < size <= USER_KEY_LIMIT_BYTES:
            if size > 0:
                raise key_too_long(key)
            raise InvalidRequest(f"key: got {size} bytes after the namespace, expected 1 to {USER_KEY_LIMIT_BYTES}")
        return found

    def is_strong(self, key: bytes) -> bool:
        """Return whether a qualified key is in a strong namespace."""
        return self.of(key).is_strong

    def require_known(self) -> None:
        """Raise ``NotReady`` unless ``is_known``."""
        if not self.is_known:
            raise NotReady(self.why_unknown)

    def _placed(self, start: bytes) -> NamespaceSettings:
        """Return the settings for a key prefix, with the layout that such keys carry."""
        name = bare(start[2:]).decode()
        settings = self.named(name)
        layout = layout_in(start) or self.layout(name)
        if layout == settings.layout:
            return settings
        return attrs.evolve(
            settings,
            replication_factor=factor_of(layout),
            colocated=layout in COLOCATED_LAYOUTS,
            slots=layout in SLOTTED_LAYOUTS,
        )

    def factor(self, name: str) -> int:
        """Return a namespace's own replication factor, or 0 for the cluster's."""
        factor = self.named(name).replication_factor
        return 0 if factor == self.cluster_factor else factor

    def layout(self, name: str) -> int:
        """Return the layout that a namespace's keys carry between nodes, or 0."""
        settings = self.named(name)
        return layout_of(self.factor(name), colocated=settings.colocated, slots=settings.slots)

    def head(self, name: str) -> bytes:
        """Return the prefix of a namespace's keys between nodes."""
        return prefix(name, self.layout(name))

    def placed(self, key: bytes) -> bytes:
        """Return a client's qualified key with its namespace's layout added. Raises as ``of``."""
        layout = 0 if key[0] else self.of(key).layout
        return with_factor(key, layout) if layout and not layout_in(key) else key

    def is_placed(self, key: bytes) -> bool:
        """Return whether a key carries its namespace's layout."""
        if key[0] or not self.any_layout:
            return True
        return layout_in(key) == self.layout(namespace_of(key))

    def named(self, name: str) -> NamespaceSettings:
        """Return a namespace's settings, or the defaults."""
        return self.by_name.get(name, DEFAULTS)

    def version(self, name: str) -> int:
        """Return the timestamp of a namespace's settings, or 0."""
        known = self.catalogue.get(SETTINGS_KIND + name.encode())
        return 0 if known is None else known[0]

    def keeps_newest(self, key: bytes) -> bool:
        """Return whether a key's namespace is last-write-wins."""
        if not self.any_keeps_newest:
            return False
        if key[0]:
            return self.default is not None and self.default.keeps_newest
        return self.named(namespace_of(key) if len(key) > 1 else DEFAULT).keeps_newest

    def change(self, name: str, options: Mapping[str, Any], seen: int | None, stamp: int) -> Entry:
        """Return the catalogue entry that changes a namespace's settings.

        ``seen`` is the expected version, or None for any. ``stamp`` is the current hybrid time. Raises
        ``InvalidRequest`` for invalid options or another version, and ``Overloaded`` for too many namespaces.
        """
        check_name(name)
        held = self.named(name)
        if options.get("colocated") is True and not held.colocated and not held.eviction:
            options = {"eviction": "noeviction", **options}  # Redis's default, on which task queues rely
        settings = held.changed(options)
        if settings == held and name in self.by_name:
            return (SETTINGS_KIND + name.encode(), self.version(name), held.to_value())  # a repeated request
        self._check_factor(name, held, settings)
        if name == DEFAULT and settings.is_strong:
            raise InvalidRequest("mode: the default namespace cannot be strong; create a named one")
        if name == DEFAULT and settings.colocated:
            raise InvalidRequest(
                "colocated: the default namespace cannot be colocated; use a named one, or for Redis database 0 run"
                " `dynacache namespaces set 0 --colocated`"
            )
        if settings.database_zero and not (name == ZERO and settings.colocated):
            raise InvalidRequest("database_zero: only a colocated namespace named 0 can be Redis database 0")
        if name == DEFAULT and settings.slots:
            raise InvalidRequest(
                "slots: the default namespace cannot be partitioned by hash slot; use a named one, such as cluster"
            )
        if name == DEFAULT and settings.memory_share:
            raise InvalidRequest(
                f"memory_share: got {settings.memory_share}, expected 0: the default namespace has what others leave"
            )
        others = sum(each.is_group for other, each in self.by_name.items() if other not in (DEFAULT, name))
        if name != DEFAULT and settings.is_group and others >= GROUPS_LIMIT:
            raise Overloaded(f"{others} namespaces have a policy or a share of the memory of their own, the limit")
        if name not in self.by_name and len(self.by_name) >= NAMESPACES_LIMIT:
            raise Overloaded(f"{len(self.by_name)} namespaces have settings of their own, the limit")
        return (SETTINGS_KIND + name.encode(), self._next(name, seen, stamp), settings.to_value())

    def _check_factor(self, name: str, held: NamespaceSettings, settings: NamespaceSettings) -> None:
        factor = settings.replication_factor
        before = held.replication_factor
        if name == DEFAULT and factor:
            raise InvalidRequest(
                f"replication_factor: got {factor}, expected 0: the default namespace has the cluster's,"
                f" {self.cluster_factor}; make a namespace for what needs another"
            )
        if name in self.by_name and factor != before:
            wanted = f"with {factor}" if factor else "without one"
            raise InvalidRequest(
                f"replication_factor: got {factor}, expected {before}: it is chosen with a namespace's first setting;"
                f" make a new namespace {wanted}, or drop {name} with all that it holds and make it anew"
            )

    def drop(self, name: str, seen: int | None, stamp: int) -> Entry:
        """Return the entry that sets a namespace back to the defaults. Raises as ``change``."""
        check_name(name)
        if name not in self.by_name and self.catalogue.get(SETTINGS_KIND + name.encode()) is not None:
            return (SETTINGS_KIND + name.encode(), self.version(name), b"")  # a repeated request
        return (SETTINGS_KIND + name.encode(), self._next(name, seen, stamp), b"")

    def for_clients(self) -> dict[str, str]:
        """Return the compression of each namespace that has one."""
        return {name: each.compression for name, each in sorted(self.by_name.items()) if each.compression}

    def factors_for_clients(self) -> dict[str, int]:
        """Return the replication factor of each namespace that has its own, which clients need for routing."""
        factors = ((name, self.factor(name)) for name in sorted(self.by_name))
        return {name: factor for name, factor in factors if factor}

    def strong_for_clients(self) -> list[str]:
        """Return the strong namespaces, in which clients may retry any write."""
        return sorted(name for name, each in self.by_name.items() if each.is_strong)

    def own_levels_for_clients(self, defaults: CoordinationConfig) -> list[bytes] | None:
        """Return the key prefixes of the namespaces whose levels may not be ``one`` and ``quorum``; None for all."""
        are_usual = defaults.default_read_level == Level.ONE and defaults.default_write_level == Level.QUORUM
        if not are_usual or not self.is_known:
            return None
        named = self.by_name.items()
        return sorted(prefix(name) for name, each in named if each.is_strong or each.read_level or each.write_level)

    def colocated_for_clients(self) -> list[str]:
        """Return the colocated namespaces, which clients need for routing."""
        return sorted(name for name, each in self.by_name.items() if each.colocated)

    def slotted_for_clients(self) -> list[str]:
        """Return the namespaces that are partitioned by hash slot, which clients need for routing."""
        return sorted(name for name, each in self.by_name.items() if each.slots)

    def _next(self, name: str, seen: int | None, stamp: int) -> int:
        version = self.version(name)
        if seen is not None and seen != version:
            shown = name or "default"
            raise InvalidRequest(
                f"version: got {seen}, expected {version}: the settings of namespace {shown} were changed meanwhile"
            )
        return max(stamp, version + 1)

    def _forget(self, name: bytes) -> None:
        self._follow(name, 0, b"")
        self.dropped.discard(name)

    def _follow(self, name: bytes, stamp: int, value: bytes) -> None:
        if name[:1] != SETTINGS_KIND:
            return
        try:
            namespace = check_name(name[1:].decode())
        except (InvalidRequest, UnicodeDecodeError):
            return
        if value:
            settings = NamespaceSettings.from_value(value)
            if namespace == DEFAULT:
                settings = attrs.evolve(settings, replication_factor=0, colocated=False, slots=False)
            self.by_name[namespace] = settings
            self.dropped.discard(name)
        else:
            self.by_name.pop(namespace, None)
            self.dropped.add(name)
        if namespace == DEFAULT:
            self.default = self.by_name.get(namespace)
            self._by_prefix.pop(b"\x00\x00", None)
        else:
            for layout in LAYOUTS | {0}:
                self._by_prefix.pop(prefix(namespace, layout), None)
        self.any_layout = self.any_layout or bool(self.layout(namespace))
        self.any_keeps_newest = any(each.keeps_newest for each in self.by_name.values())
        for listener in self.changed:
            listener(namespace)

"""Changes, applies and reports namespace settings.

Settings live in the replicated catalogue, so any node can change them. Every node applies them to its store and
passes them on to its clients.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.namespaces import notifications
from dynacache.common.namespaces.names import DEFAULT, NAME_AT, ZERO, bare, check_name, prefix
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.placement.partitions import SLOT_COUNT, largest_factor, layout_in
from dynacache.common.placement.table import FACTORS_LIMIT
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.metadata.catalogue import Catalogue, Entry
from dynacache.core.metadata.namespaces import SETTINGS_KIND, Namespaces
from dynacache.core.node.admin.refusals import Refusals
from dynacache.core.node.catalogue.acknowledgements import Finished
from dynacache.core.node.peers.members import Members
from dynacache.core.node.services.strong import Strong
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.errors import DynacacheError, InvalidRequest, NotEnoughReplicas, Overloaded
from dynacache.types import Level

_ESCAPED: Final = b"\x00\x00"
"""The prefix of keys of the default namespace that begin with byte 0."""
_EXPIRY_INTERVAL_S: Final = 10.0
_PARTITIONINGS: Final = ("colocated", "slots")
"""The settings that decide how keys are partitioned."""
_AWAITED: Final = frozenset({"mode", "database_zero", *_PARTITIONINGS, notifications.SETTING})
"""Settings that every reachable node should have before the reply, also if the request only repeats them.

Applications repeat them at startup, so that must work while a member is down. It was up when they last changed.
"""


class Usage(NamedTuple):
    """How much a node stores of a namespace."""

    entries: int = 0
    size_bytes: int = 0


@attrs.frozen
class PendingChange:
    """A catalogue entry to replicate at a consistency level, and the answer to send afterwards."""

    entry: Entry
    level: int
    answer: Callable[[], dict[str, Any]]
    flushed: bytes | None = None
    """A namespace to flush along with the entry."""
    awaits_reachable: bool = False
    """Also wait briefly for the reachable peers that the level does not need."""
    precondition: Callable[[Finished], None] | None = None
    """Work that must succeed first. It passes its outcome to the callback."""


@attrs.define(eq=False)
class NamespaceAdmin:
    """The namespace commands and reports of one node."""

    turn: Turn
    cluster: ClusterView
    namespaces: Namespaces
    catalogue: Catalogue
    engine: Engine
    views: SortedViews
    members: Members
    strong: Strong
    retention_ms: int
    """How long a dropped namespace is remembered, which is as long as invalidation markers are."""
    refusals: Refusals
    _announced: tuple[object, ...] = attrs.field(factory=lambda: ({}, [], {}, []))
    """The settings that clients were last sent."""
    _groups: tuple[str, tuple[GroupSettings, ...]] | None = None
    _next_expiry_s: float = 0.0

    def __attrs_post_init__(self) -> None:
        self.turn.on_limit = self.refusals.add
        self.namespaces.changed.append(self._apply)
        self.catalogue.accepts.append(self._accepts)

    def change(
        self, name: str, options: dict[str, Any], version: int | None = None, write_level: int = Level.QUORUM
    ) -> PendingChange:
        """Change settings. ``version`` is the expected version. Raises as ``Namespaces.change``."""
        self.namespaces.require_known()
        for option in options:
            if not isinstance(option, str):
                raise InvalidRequest(f"option: got {option!r:.80}, expected its name")
        if options.get("colocated") is False:
            options = {"database_zero": False} | options
        entry = self.namespaces.change(name, options, version, self.turn.timestamp())
        _, _, value = entry
        new = NamespaceSettings.from_value(value)
        old = self.namespaces.named(name)
        if options.get(notifications.SETTING):
            self._require_notifications(name, new)
        if new.is_strong != old.is_strong:
            return self._change_mode(name, entry, new)

        answer = partial(self.describe, name)
        has_own_factor = new.replication_factor not in (0, self.members.table.replication_factor)
        gets_factor = has_own_factor and not old.replication_factor
        if gets_factor:
            self._require_room(new.replication_factor)
        if new.slots and (count := self.members.table.partition_count) > SLOT_COUNT:
            raise InvalidRequest(f"slots: this cluster has {count} partitions, expected at most {SLOT_COUNT}")
        changed = [each for each in _PARTITIONINGS if getattr(new, each) != getattr(old, each)]
        if new.database_zero != old.database_zero:
            check = partial(self._before_database_zero, old, new)
            return PendingChange(entry, Level.ALL, answer, precondition=check)
        if changed:
            # Key migration moves what is written between the check and the change.
            check = partial(self._before_partitioning, name, changed[-1], must_be_empty=True)
            return PendingChange(entry, Level.ALL, answer, precondition=check)
        if gets_factor:
            write_level = Level.ALL  # a node that does not know it yet writes elsewhere
        return PendingChange(entry, write_level, answer, awaits_reachable=not _AWAITED.isdisjoint(options))

    def _require_notifications(self, name: str, new: NamespaceSettings) -> None:
        """Raise unless keyspace notifications can be turned on for a namespace."""
        if notifications.notifying_namespace(name) != name and (name != ZERO or new.database_zero):
            raise InvalidRequest(f"{notifications.SETTING}: databases 0 to 15 use the setting of the default namespace")

    def _change_mode(self, name: str, entry: Entry, new: NamespaceSettings) -> PendingChange:
        """Return the change of a namespace to or from strong mode."""
        for setting in _PARTITIONINGS:
            if getattr(new, setting):
                raise InvalidRequest(f"{setting}: a strong namespace must first be given another mode")
        check = self.strong.before_creating if new.is_strong else self.strong.before_leaving
        answer = partial(self.describe, name)
        # The flush removes what was written to the store between the check and the change.
        return PendingChange(entry, Level.ALL, answer, flushed=name.encode(), precondition=partial(check, name))

    def _before_partitioning(self, name: str, setting: str, finished: Finished, *, must_be_empty: bool) -> None:
        refusal = InvalidRequest(
            f"{setting}: namespace {name} holds data, and this setting changes only while it is empty; use a new"
            " namespace, or flush this one"
        )
        subject = f"{setting}: this setting"
        self._check_members(name, subject, refusal if must_be_empty else None, finished)

    def _before_database_zero(self, old: NamespaceSettings, new: NamespaceSettings, finished: Finished) -> None:
        """Check that Redis clients lose sight of no key, and that namespace 0 can change its layout."""

        def checked(error: DynacacheError | None) -> None:
            if error is None and new.layout != old.layout:
                self._before_partitioning(ZERO, "colocated", finished, must_be_empty=new.colocated != old.colocated)
            else:
                finished(error)

        refusal = None
        if new.database_zero and not old.database_zero:
            refusal = InvalidRequest(
                "colocated: database 0 holds data, and can be colocated only while it is empty. It is the default"
                " namespace, which the Python client and HTTP use too. Stop its writers and flush it, or colocate"
                " database 1 and end the Redis URL with /1"
            )
        elif not new.database_zero:
            refusal = InvalidRequest("colocated: database 0 holds data, and stays colocated until it is empty")
        current = self.namespaces.database_zero
        self._check_members(current, "colocating database 0", refusal, checked)

    def _check_members(self, name: str, subject: str, refusal: InvalidRequest | None, finished: Finished) -> None:
        """Check that every member is up, and with a ``refusal``, that a namespace is empty."""

        def checked(error: DynacacheError | None) -> None:
            # A client would retry NotEnoughReplicas until its timeout, and then report only that.
            finished(InvalidRequest(str(error)) if isinstance(error, NotEnoughReplicas) else error)

        try:
            self.strong.namespace_check.check(name, subject=subject, refusal=refusal, finished=checked)
        except (InvalidRequest, NotEnoughReplicas) as error:
            checked(error)

    def _require_room(self, factor: int) -> None:
        """Raise unless the cluster can have a namespace with this replication factor."""
        table = self.members.table
        factors = [each for each, _ in table.factors]
        count = table.partition_count
        if factor > (largest := largest_factor(count)):
            raise InvalidRequest(
                f"replication_factor: got {factor}, expected at most {largest} with {count} partitions"
            )
        if factor not in factors and len(factors) >= FACTORS_LIMIT:
            raise Overloaded(
                f"replication_factor: got {factor}, expected {table.replication_factor} or one of"
                f" {', '.join(map(str, factors))}: a cluster has at most {FACTORS_LIMIT} additional factors"
            )

    def drop(self, name: str, version: int | None = None, write_level: int = Level.QUORUM) -> PendingChange:
        """Set a namespace back to the defaults, and flush it."""
        self.namespaces.require_known()
        entry = self.namespaces.drop(name, version, self.turn.timestamp())
        answer = partial(self.describe, name)
        if self.namespaces.named(name).is_strong:
            clear = partial(self.strong.before_dropping, name)
            return PendingChange(entry, Level.ALL, answer, flushed=name.encode(), precondition=clear)
        return PendingChange(entry, write_level, answer, flushed=name.encode())

    def tick(self) -> None:
        """Log refusals, and forget namespaces that were dropped so long ago that no node can bring them back."""
        self.refusals.log()
        if self.turn.now_s < self._next_expiry_s:
            return
        self._next_expiry_s = self.turn.now_s + _EXPIRY_INTERVAL_S
        for name in sorted(self.namespaces.dropped):
            known = self.catalogue.get(name)
            if known is None or self._is_expired(*known):
                self.catalogue.drop(name)

    def describe(self, name: str) -> dict[str, Any]:
        """Return one namespace's settings, version and local size. Raises ``InvalidRequest``."""
        check_name(name)
        return self._describe(name, self.held().get(name, Usage()))

    def _describe(self, name: str, usage: Usage) -> dict[str, Any]:
        namespaces = self.namespaces
        return {
            "name": name,
            "version": namespaces.version(name),
            "settings": namespaces.named(name).to_map(),
            "is_set": name in namespaces.by_name,
            "evicts": self.evicts(name),
            "entries": usage.entries,
            "bytes": usage.size_bytes,
        }

    def evicts(self, name: str) -> bool:
        """Return whether a namespace is known to allow eviction."""
        namespaces = self.namespaces
        policy = self.engine.store.groups.policy_of(namespaces.head(name))
        return namespaces.is_known and policy.evicts and not namespaces.named(name).is_strong

    def report(self, name: object = None) -> dict[str, Any]:
        """Return one namespace, or all known ones with the default first. Raises ``InvalidRequest``."""
        node = self.cluster.node_id
        if name is not None:
            return {"node": node, **self.describe(check_name(name))}
        held = self.held()
        names = {DEFAULT, *self.namespaces.by_name, *held}
        other = self.engine.store.census.other
        return {
            "node": node,
            "namespaces": [self._describe(each, held.get(each, Usage())) for each in sorted(names)],
            "other": {"entries": other.entries, "bytes": other.size_bytes},
        }

    def held(self) -> dict[str, Usage]:
        """Return entries and bytes by namespace, including sorted views. The default namespace gets the remainder."""
        census = self.engine.store.census
        found: dict[str, Usage] = {}
        tenants = [tenant for tenant in census.tenants.values() if tenant.entries and tenant.prefix != _ESCAPED]
        for tenant in tenants:
            name = _name_of(tenant.prefix)  # a namespace has one tenant for each key layout
            usage = found.get(name, Usage())
            found[name] = Usage(usage.entries + tenant.entries, usage.size_bytes + tenant.size_bytes)
        entries, size_bytes = self.engine.store.held()
        rest = [*tenants, census.other]
        found[DEFAULT] = Usage(
            entries - sum(tenant.entries for tenant in rest),
            size_bytes - sum(tenant.size_bytes for tenant in rest),
        )
        for head, views in self.views.by_prefix.items():
            name = _name_of(head) if head else DEFAULT
            if name in found:
                found[name] = Usage(found[name].entries, found[name].size_bytes + views.size_bytes)
        for name, (entries, size_bytes) in self.strong.held().items():
            found[name] = Usage(entries, size_bytes)
        return found

    def _accepts(self, name: bytes, stamp: int, value: bytes) -> bool:
        return name[:1] != SETTINGS_KIND or not self._is_expired(stamp, value)

    def _is_expired(self, stamp: int, value: bytes) -> bool:
        """Return whether an entry is that of a dropped namespace, and no longer needed."""
        if value or self.engine.stale:
            return False
        return self.turn.now_ms - milliseconds(stamp) > self.retention_ms

    def _apply(self, name: str) -> None:
        """Pass the changed settings of a namespace to the store, the member table and the clients."""
        namespaces = self.namespaces
        self.engine.keeps_newest = namespaces.keeps_newest if namespaces.any_keeps_newest else None
        factor = namespaces.factor(name)
        if factor:
            self.members.add_factor(factor, milliseconds(namespaces.version(name)))
        self._update_eviction_groups()
        if namespaces.named(name).colocated:
            self.refusals.forget_cross_partition(name)
        if namespaces.database_zero == ZERO:
            self.refusals.forget_cross_partition(DEFAULT)
        announced = (
            namespaces.for_clients(),
            namespaces.strong_for_clients(),
            namespaces.factors_for_clients(),
            namespaces.colocated_for_clients(),
            namespaces.slotted_for_clients(),
            namespaces.own_levels_for_clients(self.cluster.links.settings),
        )
        if announced != self._announced:
            self._announced = announced
            self.members.topology_changed = True

    def _update_eviction_groups(self) -> None:
        """Pass the namespaces with their own eviction policy or memory share to the store."""
        by_name = self.namespaces.by_name
        default = by_name.get(DEFAULT)
        policy: str = self.engine.settings.eviction
        if default is not None and default.eviction:
            policy = default.eviction
        groups = tuple(
            GroupSettings(self.namespaces.head(name), settings.eviction, float(settings.memory_share))
            for name, settings in sorted(by_name.items())
            if name != DEFAULT and (settings.eviction or settings.memory_share)
        )
        if (policy, groups) != self._groups:
            self._groups = policy, groups
            self.engine.store.set_groups(groups, policy)


def _name_of(head: bytes) -> str:
    """Return the namespace of a key prefix, or the prefix itself if it is malformed."""
    name = bare(head[NAME_AT:]).decode("ascii", "replace")
    return name if prefix(name, layout_in(head)) == head else repr(head)

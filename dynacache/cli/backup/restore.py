"""Restores a backup: the namespace settings first, because they decide where and how keys are stored."""

from collections.abc import Callable, Collection
from typing import Any, Final

import attrs

from dynacache.cli.backup.archive import Archive
from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.format import Manifest
from dynacache.cli.backup.loader import Loader
from dynacache.common.formatting import format_timestamp
from dynacache.common.namespaces import notifications
from dynacache.common.namespaces.settings import DEFAULTS
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.errors import InvalidRequest, Overloaded, RequestError

_PARTITIONINGS: Final = {
    "colocated": "colocated",
    "slots": "partitioned by hash slot",
    "database_zero": "Redis database 0",
}
"""The settings that change only while a namespace is empty, as notes describe them."""
_NOT_EMPTY: Final = "holds data"
"""How nodes of every release word their refusal of such a change."""


@attrs.define(eq=False)
class Restore:
    """One restore. ``only`` limits it to some namespaces; empty means all."""

    cluster: Cluster
    archive: Archive
    backup_id: str
    manifest: Manifest
    overwrite: bool = False
    undelete: bool = False
    only: Collection[str] = ()
    configured: list[str] = attrs.field(factory=list, init=False)
    """Namespaces whose settings were written."""
    notes: list[str] = attrs.field(factory=list, init=False)
    failures: list[str] = attrs.field(factory=list, init=False)
    """The settings that could not be restored, although the keys are."""

    @property
    def _respects_deletes(self) -> bool:
        return not (self.overwrite or self.undelete)

    def check(self) -> None:
        """Raise if the cluster may have collected the tombstones of deletes that followed the backup."""
        forgotten_ms = self.cluster.facts()["forgotten_ms"]
        if self._respects_deletes and forgotten_ms >= milliseconds(self.manifest.since):
            raise InvalidRequest(
                f"the backup is from {format_timestamp(self.manifest.started_ms)} UTC, but the cluster remembers"
                f" deletes only since {format_timestamp(forgotten_ms)}, so a restore could bring deleted keys back;"
                " use --undelete to restore all missing keys anyway, or --overwrite"
            )

    def without_keys(self) -> set[str]:
        """Return the namespaces of ``only`` of which the backup has no key."""
        names = set(self.only)
        for index, chunk in enumerate(self.manifest.chunks):
            if names:
                names -= {item.namespace for item in self.archive.read(self.backup_id, index, chunk)}
        return names

    def prepare(self) -> Loader:
        """Restore the settings, and return the loader for the keys."""
        created = [
            name
            for name, settings in self.manifest.namespaces.items()
            if self._is_wanted(name) and self._configure(name, settings)
        ]
        since = self.manifest.since if self._respects_deletes else None
        return Loader(self.cluster, self.overwrite, since, frozenset(created))

    def load(self, loader: Loader, advance: Callable[[int], None]) -> None:
        """Restore the keys."""
        for index, chunk in enumerate(self.manifest.chunks):
            self.check()
            items = [
                item for item in self.archive.read(self.backup_id, index, chunk) if self._is_wanted(item.namespace)
            ]
            advance(chunk.keys - len(items))
            loader.load(items, advance)

    def _is_wanted(self, namespace: str) -> bool:
        return not self.only or namespace in self.only

    def _configure(self, name: str, settings: dict[str, Any]) -> bool:
        """Restore one namespace's settings where the mode allows it. Return whether that created the namespace."""
        namespace = self.cluster.client.namespace(name)
        shown = f"namespace {name or '.'}"
        current = namespace.settings()
        known = DEFAULTS.to_map()
        wanted = {option: value for option, value in settings.items() if option in known}
        if notifications.are_flags(wanted.get(notifications.SETTING)):
            wanted[notifications.SETTING] = notifications.normalized(wanted[notifications.SETTING])
        if unknown := sorted(settings.keys() - known.keys()):
            self.notes.append(f"{shown}: ignored settings of a later release: {ascii(unknown)[:200]}")
        if current["is_set"] and wanted.items() <= current["settings"].items():
            return False
        if current["version"] and not self.overwrite and (current["is_set"] or not self.undelete):
            self.notes.append(
                f"{shown}: " + ("kept its current settings" if current["is_set"] else "was dropped since")
            )
            return False
        factor = current["settings"]["replication_factor"]
        if current["is_set"] and wanted.pop("replication_factor", factor) != factor:
            self.notes.append(f"{shown}: kept its replication factor, which cannot be changed")
        for setting, described in _PARTITIONINGS.items():
            is_on = current["settings"][setting]
            if wanted.pop(setting, False) == is_on:
                continue
            if not current["is_set"]:
                wanted[setting] = True
            elif is_on:
                self.notes.append(f"{shown}: is still {described}, unlike in the backup")
            else:
                self.notes.append(_lacking(name, setting))
        try:
            self._set_what_data_allows(name, wanted, current["version"])
        except RequestError as error:
            raise type(error)(f"{shown}: cannot restore its settings, so no key was restored: {error}") from error
        self.configured.append(name)
        return not current["is_set"]

    def _set_what_data_allows(self, name: str, settings: dict[str, Any], version: int) -> None:
        """Leave out a partitioning that is refused because applications have written since the data was lost."""
        try:
            self._set(name, settings, version)
        except InvalidRequest as error:
            partitionings = [setting for setting in _PARTITIONINGS if settings.get(setting)]
            if not partitionings or _NOT_EMPTY not in str(error):
                raise
            dropped = partitionings[-1]
            self._set_what_data_allows(name, settings | {dropped: False}, version)
            self.failures.append(_lacking(name, dropped))

    def _set(self, name: str, settings: dict[str, Any], version: int) -> None:
        """Write settings. Some must wait until the nodes have removed the keys of a dropped namespace."""
        while True:
            try:
                self.cluster.client.namespace(name).configure(settings, version=version)
            except Overloaded as error:
                self.cluster.failed(error)
            else:
                return self.cluster.succeeded()


def _lacking(name: str, setting: str) -> str:
    """Return the message about a partitioning of the backup that a namespace lacks."""
    shown = name or "."
    occupied = "the default namespace" if setting == "database_zero" else "this namespace"
    flag = "--slots" if setting == "slots" else "--colocated"
    return (
        f"namespace {shown}: is not {_PARTITIONINGS[setting]}, unlike in the backup. That changes only while {occupied}"
        f" is empty: stop its writers, flush it, run `dynacache namespaces set {shown} {flag}`, and restore again with"
        " --undelete"
    )

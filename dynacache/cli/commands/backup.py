"""`dynacache backup`."""

import contextlib
import signal
from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Literal

from cyclopts import App, Parameter

from dynacache.cli.backup import export
from dynacache.cli.backup.archive import FULLER_FACTOR, ID, Archive, Listed
from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.format import DamagedBackup, Manifest
from dynacache.cli.backup.outcomes import (
    SKIPPED,
    counted_on_failure,
    error_lines,
    load_result,
    parse_namespace,
    skip_notes,
)
from dynacache.cli.backup.restore import Restore
from dynacache.cli.backup.targets import open_target
from dynacache.cli.backup.tokens import restore_tokens
from dynacache.cli.command import Context, cluster_command
from dynacache.cli.members import warn_of_missing_addresses
from dynacache.cli.options import LEVEL, Flag, OutputOption, check_minimum
from dynacache.cli.output import EXIT_NOT_FOUND, Result, Table, plural, show
from dynacache.cli.progress import progress_bar
from dynacache.common.formatting import format_bytes, format_duration, format_timestamp
from dynacache.core.backup.restoring import DELETED, INVALIDATED, RESTORED, UNSURE
from dynacache.errors import DynacacheError
from dynacache.types import Level

_Target = Annotated[str, Parameter(help="The folder or `s3://BUCKET/PREFIX` that holds the backups.")]
_Id = Annotated[str | None, Parameter(name="--id", help="The backup, as `backup list` shows it. Default: the latest.")]
_Endpoint = Annotated[
    str | None, Parameter(help="URL of an S3-compatible server. Default: AWS_ENDPOINT_URL, or Amazon S3.")
]
_LEVELS = {"one": Level.ONE, "quorum": Level.STRICT_QUORUM, "all": Level.ALL}
_NO_MANIFEST = "it has no manifest, so it is still being written or was interrupted"

app = App(name="backup")


@app.command(sort_key=0)
@cluster_command
def create(
    context: Context,
    target: _Target,
    *,
    keep: int | None = None,
    level: Annotated[Literal["one", "quorum", "all"], LEVEL] = "quorum",
    exclude: Annotated[tuple[str, ...], Parameter(negative=(), show_default=False)] = (),
    endpoint: _Endpoint = None,
) -> Result:
    """Back up all keys, namespace settings and token hashes while the cluster serves requests.

    Parameters
    ----------
    keep
        Afterwards, delete all but this many of this cluster's newest backups that have keys. One with more than twice
        as many keys as those stays for 30 days.
    level
        How many replicas of each key must answer. Use one to save what is left of a damaged cluster.
    exclude
        Leave out this namespace, . for the default one; repeatable.
    """
    excluded = frozenset(map(parse_namespace, exclude))
    if keep is not None:
        check_minimum("--keep", keep, 1)
    archive = Archive(open_target(target, endpoint))
    archive.ids()  # an unreachable target fails before the cluster is read
    warn_of_missing_addresses(context)
    cluster = Cluster(context.client)
    warnings: list[str] = []
    with _interrupted_by_sigterm(), progress_bar("Backing up", "partitions") as bar:
        backup_id, manifest = export.create(cluster, archive, _LEVELS[level], bar.set, excluded, warnings.append)
    notes = []
    deleted = []
    spared: list[Listed] = []
    try:
        cluster.client.command("backup_done", {"keys": manifest.keys, "size_bytes": manifest.size_bytes})
    except DynacacheError as error:
        notes.append(f"the backup is complete, but the cluster's metrics may not show it: {error}")
    if keep is not None and not manifest.keys:
        notes.append("the cluster is empty, so no older backup was deleted")
    elif keep is not None:
        try:
            deleted = archive.prune(keep, backup_id, manifest.finished_ms, spared.append)
            notes += [
                f"--keep leaves the backups of cluster {each.cluster:.8}, such as {each.id}; delete them when you like"
                for each in archive.latest_of_each_cluster()
                if each.cluster != manifest.cluster
            ]
        except OSError as error:
            raise OSError(f"created backup {backup_id}, but --keep could not delete older ones: {error}") from error
    warnings += [
        f"this backup has only {plural(manifest.keys, 'key')}, so backup {each.id} with {plural(each.keys, 'key')} was"
        " not deleted; it stays until it is at least 30 days old"
        for each in spared
    ]
    took = format_duration(manifest.finished_ms - manifest.started_ms)
    return Result(
        {**_describe(Listed(backup_id, manifest)), "deleted": deleted, "notes": notes, "warnings": warnings},
        text=f"created backup {backup_id}: {_size(manifest)}, in {took}",
        notes=(*notes, *(f"deleted backup {each}" for each in deleted)),
        error=error_lines(warnings),
    )


@app.command(name="list", sort_key=1)
def list_all(target: _Target, *, endpoint: _Endpoint = None, output: OutputOption = "table") -> int:
    """List the backups in a target, oldest first. Exits with 3 if there are none."""
    archive = Archive(open_target(target, endpoint))
    found = archive.listing()
    record = {"backups": [_describe(each) for each in found]}
    if not found:
        return show(Result(record, error=f"no backups in {target}", exit_code=EXIT_NOT_FOUND), output)
    table = Table("", ("id", "state", "started (UTC)", "keys", "size", "cluster"), tuple(map(_row, found)))
    problems = tuple(f"{each.id}: {each.problem}" for each in found if each.problem)
    return show(Result(record, tables=(table,), notes=problems), output)


@app.command(sort_key=2)
def verify(
    target: _Target, *, backup_id: _Id = None, endpoint: _Endpoint = None, output: OutputOption = "table"
) -> int:
    """Read a whole backup and check its checksums and entries. Needs no cluster.

    Exits with 1 if it is damaged or incomplete, and with 3 if there is none.
    """
    archive, chosen = _choose(target, backup_id, endpoint)
    if isinstance(chosen, Result):
        return show(chosen, output)
    problems = _problems(archive, chosen)
    warnings = [] if _is_named(chosen, target, backup_id) else _passed_over(archive, chosen)
    record = {**_describe(chosen), "valid": not problems, "problems": problems, "warnings": warnings}
    error = error_lines(warnings, [f"{chosen.id}: {each}" for each in problems])
    if problems or chosen.manifest is None:
        return show(Result(record, error=error, exit_code=1), output)
    return show(Result(record, text=f"backup {chosen.id} is valid: {_size(chosen.manifest)}", error=error), output)


@app.command(sort_key=3)
@cluster_command
def restore(
    context: Context,
    target: _Target,
    *,
    backup_id: _Id = None,
    namespace: Annotated[tuple[str, ...], Parameter(name=["--namespace", "-n"], negative=(), show_default=False)] = (),
    undelete: Flag = False,
    overwrite: Flag = False,
    tokens: Flag = False,
    endpoint: _Endpoint = None,
) -> Result:
    """Restore a backup into a running cluster of any size.

    By default, keys and settings that exist are kept, and what was deleted or invalidated since the backup stays so.
    The backup is verified first. It is safe to run a restore again. Exits with 1 if keys were refused, did not fit in
    memory, or were skipped because a delete cannot be ruled out.

    Parameters
    ----------
    namespace
        Restore only this namespace, . for the default one; repeatable.
    undelete
        Also restore what was deleted or invalidated since. Keys that exist are still kept.
    overwrite
        Restore everything, replacing current values and settings. Keys that are not in the backup stay.
    tokens
        Also restore the access tokens. A new cluster cannot know which of them were revoked since the backup.
    """
    only = frozenset(map(parse_namespace, namespace))
    archive, chosen = _choose(target, backup_id, endpoint)
    if isinstance(chosen, Result):
        return chosen
    if chosen.manifest is None:
        raise _damaged(chosen, _problems(archive, chosen))
    warnings = []
    if not _is_named(chosen, target, backup_id):
        _check_one_cluster(archive)
        warnings = _passed_over(archive, chosen) + _check_latest(archive, chosen.id, chosen.keys)
    job = Restore(Cluster(context.client), archive, chosen.id, chosen.manifest, overwrite, undelete, only)
    job.check()
    if problems := _problems(archive, chosen):
        raise _damaged(chosen, problems)
    if empty := job.without_keys():
        warnings.append(f"this backup has no keys of {_names(empty)}; an earlier one may, see `backup list` and --id")
    if missing := empty - chosen.manifest.namespaces.keys():
        error = f"backup {chosen.id} has no namespace {_names(missing)}; nothing was restored"
        return Result({"id": chosen.id, "restored": 0}, error=error, exit_code=EXIT_NOT_FOUND)
    valid, revoked, failures = restore_tokens(job.cluster, chosen.manifest.tokens if tokens else ())
    loader = job.prepare()
    with counted_on_failure(loader), progress_bar("Restoring", "keys", chosen.manifest.keys) as bar:
        job.load(loader, bar.advance)
    outcomes = loader.outcomes
    failures += job.failures
    notes = [*skip_notes(loader.outcomes), *job.notes]
    if outcomes[DELETED] or outcomes[INVALIDATED]:
        notes.append("use --undelete to restore deleted and invalidated keys too")
    if outcomes[UNSURE]:
        failures.append(
            f"not restored: {plural(outcomes[UNSURE], 'key')}, because the cluster cannot rule out a delete since the"
            " backup; use --undelete to restore all missing keys"
        )
    if chosen.manifest.excluded and not only:
        notes.append(f"this backup was made without {_names(chosen.manifest.excluded)}")
    notes += _token_notes(len(chosen.manifest.tokens), tokens, valid, revoked)
    record = {"id": chosen.id, "restored": outcomes[RESTORED], "skipped": {each: outcomes[each] for each in SKIPPED}}
    record |= {"namespaces": job.configured, "notes": job.notes, "tokens": valid}
    settings = f" and the settings of {plural(len(job.configured), 'namespace')}" if job.configured else ""
    text = f"restored {outcomes[RESTORED]} of {plural(outcomes.total(), 'key')}{settings} from backup {chosen.id}"
    return load_result(loader, record, text, notes, warnings, failures)


def _choose(target: str, backup_id: str | None, endpoint: str | None) -> tuple[Archive, Listed | Result]:
    """Find a backup, or return the result that says there is none. The target may be the backup's own directory."""
    parent, slash, last = target.rstrip("/").removesuffix("/manifest.json").rpartition("/")
    if ID.fullmatch(last) and backup_id in (None, last):
        target = parent + slash or "."
        backup_id = last
    archive = Archive(open_target(target, endpoint))
    if backup_id in (None, "latest"):
        chosen = archive.latest()
        missing = "no complete backup"
    else:
        chosen = archive.look(backup_id) if backup_id in archive.ids() else None
        missing = f"no backup {backup_id!r:.80}"
    return archive, chosen or Result({"id": None}, error=f"{missing} in {target}", exit_code=EXIT_NOT_FOUND)


def _is_named(chosen: Listed, target: str, backup_id: str | None) -> bool:
    return backup_id not in (None, "latest") or chosen.id in target


def _passed_over(archive: Archive, latest: Listed) -> list[str]:
    newer = [each for each in archive.listing(latest.id) if each.state == "incomplete"]
    return [f"skipped the newer backup {each.id}: {_NO_MANIFEST}" for each in newer]


def _check_one_cluster(archive: Archive) -> None:
    """Refuse to guess whose backup is meant. The running cluster's id is no hint, because it changes with a loss."""
    candidates = archive.latest_of_each_cluster()
    if len(candidates) > 1:
        choices = [f"--id {each.id} (cluster {each.cluster:.8}, {plural(each.keys, 'key')})" for each in candidates]
        raise ValueError(
            f"nothing was restored, because the target has backups of {len(candidates)} clusters; for the latest of"
            f" one, pass {' or '.join(choices)}"
        )


def _check_latest(archive: Archive, backup_id: str, keys: int) -> list[str]:
    """Refuse an empty latest backup, and warn of a much smaller one: it may have been taken after the data was lost."""
    larger = archive.newest_above(FULLER_FACTOR * keys, backup_id)
    if larger is None:
        return []
    advice = f"backup {larger.id} has {plural(larger.keys, 'key')}; to restore it, pass --id {larger.id}"
    if not keys:
        raise ValueError(f"nothing was restored, because the latest backup, {backup_id}, is empty; {advice}")
    return [f"the latest backup has only {plural(keys, 'key')}, and the earlier {advice}"]


def _problems(archive: Archive, chosen: Listed) -> list[str]:
    if chosen.manifest is None:
        return [chosen.problem or _NO_MANIFEST]
    with progress_bar("Verifying", "keys", chosen.manifest.keys) as bar:
        return archive.verify(chosen.id, chosen.manifest, bar.advance)


def _damaged(chosen: Listed, problems: list[str]) -> DamagedBackup:
    return DamagedBackup(f"backup {chosen.id} cannot be used, and nothing was restored: {problems[0]}")


def _describe(listed: Listed) -> dict[str, Any]:
    record: dict[str, Any] = {"id": listed.id, "state": listed.state}
    for name in ("cluster", "started_ms", "finished_ms", "keys", "size_bytes", "excluded"):
        record[name] = getattr(listed.manifest, name, None)
    return record | {"tokens": listed.manifest and len(listed.manifest.tokens)}


def _row(listed: Listed) -> tuple[object, ...]:
    manifest = listed.manifest
    if manifest is None:
        return listed.id, listed.state, "-", "-", "-", "-"
    started = format_timestamp(manifest.started_ms)[:-4]
    return listed.id, listed.state, started, manifest.keys, format_bytes(manifest.size_bytes), manifest.cluster[:8]


def _size(manifest: Manifest) -> str:
    without = f", without {_names(manifest.excluded)}" if manifest.excluded else ""
    tokens = f", {plural(len(manifest.tokens), 'token')}" if manifest.tokens else ""
    return f"{plural(manifest.keys, 'key')}{tokens}, {format_bytes(manifest.size_bytes)}{without}"


def _names(namespaces: Iterable[str]) -> str:
    return ", ".join(name or "." for name in sorted(namespaces))


def _token_notes(count: int, is_wanted: bool, valid: list[str], revoked: list[str]) -> list[str]:
    if not is_wanted:
        return [f"skipped {plural(count, 'token')}; use --tokens to restore them"] if count else []
    notes = [f"valid tokens from the backup: {', '.join(valid) or 'none'}"]
    return notes + [f"skipped token {name}: revoked since the backup" for name in revoked]


@contextlib.contextmanager
def _interrupted_by_sigterm() -> Iterator[None]:
    """Treat SIGTERM as Ctrl-C, so that a scheduler's timeout leaves no partial backup."""
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)

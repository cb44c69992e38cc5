"""Commands that read and write plain values. A missing key is exit code 3, never an empty line."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import attrs
from cyclopts import Parameter

from dynacache.cli.command import Context, key_command
from dynacache.cli.database_zero import with_database_zero_note
from dynacache.cli.options import (
    FILE_OR_STREAM,
    TTL,
    Flag,
    LevelOption,
    TagOption,
    TtlOption,
    key_not_found,
    parse_json,
    parse_version,
)
from dynacache.cli.output import EXIT_NOT_FOUND, Result, Table, format_cell, format_value, value_bytes, value_result
from dynacache.common.formatting import format_bytes, format_timestamp
from dynacache.errors import (
    DynacacheError,
    InvalidRequest,
    WrongType,
)

if TYPE_CHECKING:
    from dynacache.client.results import Fetched

_Index = Parameter(allow_leading_hyphen=True)
_ContextOption = Annotated[str | None, Parameter(name="--context")]
_NOTHING = object()
"""Passed as ``default``, to tell a missing value from a stored None."""
_RECEIPT_LABELS = {"asked": "replicas contacted", "answered": "replicas that replied", "stood_in": "fallback nodes"}


@key_command
def get(
    context: Context, key: str, *, level: LevelOption = None, raw_file: Annotated[str | None, FILE_OR_STREAM] = None
) -> Result:
    """Print the value of a key.

    Exits with 3 if the key does not exist.

    Parameters
    ----------
    raw_file
        Write the raw bytes to this file instead, with no final newline; - for standard output.
    """
    fetched = context.client.fetch(key, level=level)
    if not fetched.found:
        return with_database_zero_note(context, _not_found(key, fetched.miss_reason))
    if fetched.type is not None:
        group = "set-of" if fetched.type == "set" else fetched.type.replace("_", "-")
        raise WrongType(f"key {key!r} holds a {fetched.type.replace('_', ' ')}: see dynacache {group} --help")
    record = {"key": key, "found": True, "value": fetched.value}
    if raw_file is None:
        return value_result(record, fetched.value)
    content = value_bytes(fetched.value)
    if raw_file == "-":
        return Result(record, text=format_value(fetched.value), content=content)
    try:
        Path(raw_file).write_bytes(content)
    except OSError as error:
        raise InvalidRequest(f"--raw-file: cannot write {raw_file}: {error.strerror}") from error
    return Result({"key": key, "found": True, "bytes": len(content)}, text=f"wrote {len(content)} bytes to {raw_file}")


@key_command
def set_value(
    context: Context,
    key: str,
    value: str | None = None,
    *,
    json: Flag = False,
    raw_file: Annotated[str | None, FILE_OR_STREAM] = None,
    ttl: TtlOption = None,
    sliding: Flag = False,
    if_absent: Flag = False,
    if_present: Flag = False,
    if_version: str | None = None,
    version_read: _ContextOption = None,
    previous: Flag = False,
    tag: TagOption = (),
    level: LevelOption = None,
) -> Result:
    """Store a value.

    Exits with 3 if a condition is not met.

    Parameters
    ----------
    value
        The string to store.
    json
        Parse VALUE as JSON, to store a number, list or object.
    raw_file
        Store the bytes of this file instead of VALUE; - for standard input.
    sliding
        Renew the TTL on a read, once an eighth of it has passed. Needs --ttl or a default TTL in the namespace.
    if_absent
        Store only if the key does not exist.
    if_present
        Store only if the key exists.
    if_version
        Store only if the key still has this version, as printed by `fetch`.
    version_read
        The version that `fetch --siblings` printed. Replace only its values, and keep any others as siblings.
    previous
        Print the value that was replaced.
    """
    if if_absent + if_present + (if_version is not None) > 1:
        raise InvalidRequest("--if-absent, --if-present and --if-version are mutually exclusive")
    stored = value_to_store(value, json, raw_file)
    version = None if if_version is None else parse_version(if_version, "--if-version")
    options: dict[str, Any] = {"only_if_absent": if_absent, "only_if_present": if_present, "version": version}
    if version_read is not None:
        options["context"] = parse_version(version_read, "--context")
    written = context.client.set(
        key, stored, ttl=ttl, sliding=sliding, previous=previous, tags=tag, level=level, **options
    )
    if not written:
        reason = "already exists" if if_absent else "does not exist" if if_present else "has a different version"
        return Result({"key": key, "applied": False}, error=f"not stored: the key {reason}", exit_code=EXIT_NOT_FOUND)
    if not previous:
        return Result({"key": key, "applied": True}, text="stored")
    shown = "(nothing)" if written.previous is None else written.previous
    return value_result({"key": key, "applied": True, "previous": written.previous}, shown)


@key_command
def delete(
    context: Context,
    key: str,
    *more: str,
    version_read: _ContextOption = None,
    previous: Flag = False,
    level: LevelOption = None,
) -> Result:
    """Delete one or more keys.

    Names the keys that do not exist, and still succeeds. For wildcards, use `invalidate pattern`.

    Parameters
    ----------
    more
        Further keys. They are deleted in order, until one fails.
    version_read
        The version that `fetch --siblings` printed. Delete only its values, and keep any others. Takes one key.
    previous
        Print the deleted value, or exit with 3 if there was none. Takes one key.
    """
    if version_read is not None:
        if more or previous:
            raise InvalidRequest("--context: takes one key, and cannot be combined with --previous")
        existed = context.client.delete(key, context=parse_version(version_read, "--context"), level=level)
        record = {"key": key, "applied": True, "deleted": [key] if existed else [], "missing": [] if existed else [key]}
        return Result(record, text="deleted" if existed else "that version has no values left")
    if not previous:
        return _delete_each(context, list(dict.fromkeys([key, *more])), level)
    if more:
        raise InvalidRequest(f"--previous: got {1 + len(more)} keys, expected one")
    value = context.client.get_and_delete(key, _NOTHING, level=level)
    if value is _NOTHING:
        return _not_found(key, None, "invalidate pattern")
    return value_result({"key": key, "applied": True, "previous": value}, value)


def _delete_each(context: Context, keys: list[str], level: LevelOption) -> Result:
    deleted = []
    missing = []
    messages = []
    exit_code = 0
    for position, key in enumerate(keys):
        try:
            existed = context.client.delete(key, level=level)
        except DynacacheError as error:
            if not position:
                raise
            messages.append(f"dynacache: stopped at key {key!r:.80}: {error}")
            exit_code = error.exit_code
            break
        if existed:
            deleted.append(key)
        else:
            missing.append(key)
            messages.append(key_not_found(key, "invalidate pattern"))
    text = "deleted" if len(keys) == 1 else f"deleted {len(deleted)} of {len(keys)} keys"
    record = {"key": keys[0], "applied": not exit_code, "deleted": deleted, "missing": missing}
    return Result(record, text=text if deleted else "", error="\n".join(messages), exit_code=exit_code)


@key_command
def exists(context: Context, key: str, *, level: LevelOption = None) -> Result:
    """Check whether a key exists.

    Exits with 3 if it does not.
    """
    found = context.client.exists(key, level=level)
    return Result({"key": key, "found": found}, text="yes" if found else "no", exit_code=0 if found else EXIT_NOT_FOUND)


@key_command
def get_many(context: Context, *keys: str, level: LevelOption = None) -> Result:
    """Print the values of several keys.

    Exits with 3 if none of them exists.
    """
    if not keys:
        raise InvalidRequest("expected at least one KEY")
    found = context.client.get_many(keys, level=level)
    rows = tuple((key, format_value(found[key]) if key in found else "(not found)") for key in keys)
    return Result(
        {"found": {key: found[key] for key in keys if key in found}, "missing": [k for k in keys if k not in found]},
        tables=(Table("", ("key", "value"), rows),),
        exit_code=0 if found else EXIT_NOT_FOUND,
    )


@key_command
def fetch(context: Context, key: str, *, siblings: Flag = False, level: LevelOption = None) -> Result:
    """Print a value with its version, TTL and other metadata.

    Also shows which replicas served the read. Exits with 3 if the key does not exist.

    Parameters
    ----------
    siblings
        Also print concurrently written values. A missing key then has a version too, for `set --context`.
    """
    fetched = context.client.fetch(key, level=level, siblings=siblings, receipt=True)
    if not fetched.found:
        missing = with_database_zero_note(context, _not_found(key, fetched.miss_reason))
        return _with_siblings(missing, key, fetched) if siblings else missing
    record = {
        "key": key,
        "found": True,
        "value": fetched.value,
        "type": fetched.type,
        "members": fetched.members,
        "version": None if fetched.version is None else fetched.version.hex(),
        "created_at": fetched.created_at,
        "last_updated": fetched.last_updated,
        "ttl_s": fetched.ttl,
        "size_bytes": fetched.size_bytes,
        "tags": [format_value(tag) for tag in fetched.tags],
        "siblings": _sibling_records(fetched),
        "receipt": _receipt(fetched.receipt),
    }
    rows = [
        ("value", format_value(fetched.value)) if fetched.type is None else ("type", fetched.type.replace("_", " ")),
        *([("members", fetched.members)] if fetched.members is not None else []),
        *(("sibling", format_value(each.value)) for each in fetched.siblings),
        ("version", record["version"]),
        ("created (UTC)", format_timestamp(1000 * (fetched.created_at or 0))),
        ("updated (UTC)", format_timestamp(1000 * (fetched.last_updated or 0))),
        ("TTL", "never expires" if fetched.ttl is None else f"{fetched.ttl:.3f} s"),
        ("size per replica", "-" if fetched.size_bytes is None else format_bytes(fetched.size_bytes)),
        ("tags", _format_field(record["tags"])),
        *((_RECEIPT_LABELS.get(name, name), _format_field(value)) for name, value in (record["receipt"] or {}).items()),
    ]
    return Result(record, tables=(Table(key, ("field", "value"), tuple(rows)),))


def _sibling_records(fetched: "Fetched") -> list[dict[str, Any]]:
    return [{"value": each.value, "last_updated": each.last_updated} for each in fetched.siblings]


def _with_siblings(missing: Result, key: str, fetched: "Fetched") -> Result:
    """Add to a miss its version, and the values behind its delete."""
    version = (fetched.version or b"").hex()
    rows = (*(("sibling", format_value(value)) for value in fetched.values), ("version", version))
    record = {**missing.record, "version": version, "siblings": _sibling_records(fetched)}
    return attrs.evolve(missing, record=record, tables=(Table(key, ("field", "value"), rows),))


@key_command
def increment(
    context: Context,
    key: str,
    delta: int = 1,
    *,
    ttl: TtlOption = None,
    ttl_on_create: Flag = False,
    level: LevelOption = None,
) -> Result:
    """Add to a counter and print the new value.

    Parameters
    ----------
    delta
        The amount to add; may be negative.
    ttl_on_create
        Apply --ttl only if this increment creates the key, as a fixed-window rate limit needs.
    """
    value = context.client.increment(key, delta, ttl=ttl, ttl_on_create=ttl_on_create, level=level)
    return Result({"key": key, "value": value}, text=str(value))


@key_command
def append(context: Context, key: str, text: str, *, level: LevelOption = None) -> Result:
    """Append to a string and print its new length."""
    count = context.client.append(key, text, level=level)
    return Result({"key": key, "length": count}, text=str(count))


@key_command
def length(context: Context, key: str, *, level: LevelOption = None) -> Result:
    """Print the length of a string.

    Counts characters, or bytes for a binary value. Prints 0 if the key does not exist.
    """
    count = context.client.length(key, level=level)
    return Result({"key": key, "length": count}, text=str(count))


@key_command
def substring(
    context: Context,
    key: str,
    start: Annotated[int, _Index] = 0,
    stop: Annotated[int | None, _Index] = None,
    *,
    level: LevelOption = None,
) -> Result:
    """Print part of a string.

    Exits with 3 if the key does not exist.

    Parameters
    ----------
    start
        First index, from 0. Negative indexes count from the end.
    stop
        Index to stop before. Default: the end of the string.
    """
    found = context.client.range(key, start, stop, level=level)
    if found is None:
        return Result({"key": key, "found": False}, error=f"key {key!r} not found", exit_code=EXIT_NOT_FOUND)
    return value_result({"key": key, "found": True, "value": found}, found)


@key_command
def ttl(context: Context, key: str, *, level: LevelOption = None) -> Result:
    """Print a key's remaining TTL in seconds.

    Exits with 3 if the key does not exist.
    """
    fetched = context.client.fetch(key, level=level)
    if not fetched.found:
        return with_database_zero_note(context, _not_found(key, fetched.miss_reason))
    left = fetched.ttl
    return Result({"key": key, "found": True, "ttl_s": left}, text="never expires" if left is None else f"{left:.3f}")


@key_command
def touch(context: Context, key: str, seconds: Annotated[float, TTL], *, level: LevelOption = None) -> Result:
    """Set a key's TTL.

    Exits with 3 if the key does not exist.

    Parameters
    ----------
    seconds
        The new TTL, in seconds or as a duration such as 10m.
    """
    found = context.client.touch(key, seconds, level=level)
    return Result({"key": key, "found": True}, text="touched") if found else _not_found(key, None)


@key_command
def persist(context: Context, key: str, *, level: LevelOption = None) -> Result:
    """Remove a key's TTL.

    Exits with 3 if the key does not exist.
    """
    found = context.client.persist(key, level=level)
    return Result({"key": key, "found": True}, text="persisted") if found else _not_found(key, None)


def value_to_store(text: str | None, as_json: bool, raw_file: str | None) -> Any:
    """Return the value that VALUE, --json and --raw-file give."""
    if text is not None and raw_file is None:
        return parse_json(text) if as_json else text
    if text is not None or raw_file is None:
        raise InvalidRequest("expected either VALUE or --raw-file FILE")
    if as_json:
        raise InvalidRequest("--raw-file and --json are mutually exclusive")
    try:
        return sys.stdin.buffer.read() if raw_file == "-" else Path(raw_file).read_bytes()
    except OSError as error:
        raise InvalidRequest(f"--raw-file: cannot read {raw_file}: {error.strerror}") from error


def _format_field(value: Any) -> object:
    return format_cell(", ".join(value) if isinstance(value, list | tuple) else value)


def _receipt(receipt: Any) -> dict[str, Any] | None:
    if receipt is None:
        return None
    names = ("coordinator", "asked", "answered", "unknown", "stood_in", "unrepaired", "degraded")
    level = receipt.level
    return {"level": None if level is None else level.name.lower()} | {name: getattr(receipt, name) for name in names}


def _not_found(key: str, reason: Any, for_patterns: str = "scan --pattern") -> Result:
    name = None if reason is None else reason.name.lower()
    return Result(
        {"key": key, "found": False, "reason": name},
        error=key_not_found(key, for_patterns, (name or "").replace("_", " ")),
        exit_code=EXIT_NOT_FOUND,
    )

"""`dynacache invalidate` and `dynacache flush`."""

import difflib
from typing import Annotated

from cyclopts import App, Parameter

from dynacache.cli.command import Context, key_command
from dynacache.cli.database_zero import with_database_zero_note
from dynacache.cli.members import Report, report_from_all
from dynacache.cli.options import (
    Flag,
    LevelOption,
    has_wildcard,
    key_not_found,
    parse_version,
)
from dynacache.cli.output import (
    EXIT_NOT_FOUND,
    Result,
)
from dynacache.errors import DynacacheError

_Now = Annotated[
    Flag,
    Parameter(
        help="Use the coordinator's clock without consulting the other nodes. A value just written through a node with"
        " a fast clock may survive."
    ),
]

app = App(name="invalidate", help="Invalidate values by key, version, tag or pattern.")


@app.command
@key_command
def key(context: Context, name: str, *, level: LevelOption = None) -> Result:
    """Invalidate one key.

    Exits with 3 if the key does not exist.
    """
    if context.client.invalidate(name, level=level):
        return _done("key", name)
    message = key_not_found(name, "invalidate pattern")
    return Result({"key": name, "applied": False}, error=message, exit_code=EXIT_NOT_FOUND)


@app.command
@key_command
def version(context: Context, name: str, version: str, *, level: LevelOption = None) -> Result:
    """Invalidate one version of a key and keep later writes.

    Exits with 3 if that version is no longer stored.

    Parameters
    ----------
    name
        The key.
    version
        The version, as printed by `fetch`.
    """
    parsed = parse_version(version, "version")
    if context.client.invalidate_version(name, parsed, level=level):
        return _done("key", name)
    message = f"key {name!r} does not have that version"
    return Result({"key": name, "applied": False}, error=message, exit_code=EXIT_NOT_FOUND)


@app.command
@key_command
def tag(context: Context, tag: str, *, now: _Now = False, level: LevelOption = None) -> Result:
    """Invalidate every value in the namespace that has a tag."""
    context.client.invalidate_tag(tag, strict=not now, level=level)
    return _done("tag", tag, f"tags have no wildcards, so this covers only the tag {tag!r}" if "*" in tag else "")


@app.command
@key_command
def pattern(context: Context, pattern: str, *, now: _Now = False, level: LevelOption = None) -> Result:
    """Invalidate every key in the namespace that matches a pattern.

    Parameters
    ----------
    pattern
        A glob pattern with `*`, `?` and `[a-z]`.
    """
    context.client.invalidate_pattern(pattern, strict=not now, level=level)
    warning = f"{pattern!r} has no wildcard, so it matches only one key; for a prefix, end it with *"
    return _done("pattern", pattern, "" if has_wildcard(pattern) else warning)


@key_command
def flush(context: Context, *, now: _Now = False, level: LevelOption = None) -> Result:
    """Invalidate every value in one namespace.

    Says so if the namespace has no settings and no keys, and still exits with 0.
    """
    name = context.namespace
    is_unused = bool(name) and _is_unused(context, name)
    context.client.flush(strict=not now, level=level)
    if is_unused:
        message = f"nothing to invalidate: namespace {name} has no settings and no keys{_suggestion(context, name)}"
        return Result({"namespace": name, "applied": True, "found": False}, error=message)
    result = Result({"namespace": name, "applied": True, "found": True}, text="invalidated")
    return with_database_zero_note(context, result)


def _is_unused(context: Context, name: str) -> bool:
    """Return whether no node that answers knows a namespace. A flush must not fail over this question."""
    try:
        if _is_used(context.client.report("namespaces", name)):
            return False
        reports = report_from_all(context, "namespaces", name).reports
    except DynacacheError:
        return False
    return not any(map(_is_used, reports.values()))


def _is_used(report: Report) -> bool:
    return bool(report["is_set"] or report["entries"])


def _suggestion(context: Context, name: str) -> str:
    try:
        names = [row["name"] for row in context.client.report("namespaces")["namespaces"]]
    except DynacacheError:  # a token may cover only some namespaces
        return ""
    return "".join(f"; did you mean {similar}?" for similar in difflib.get_close_matches(name, names, n=1))


def _done(field: str, name: str, warning: str = "") -> Result:
    return Result({field: name, "applied": True}, text="invalidated", error=warning)

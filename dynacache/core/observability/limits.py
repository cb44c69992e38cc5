"""Combines and describes the limits that nodes report (``node.admin.refusals``), for every reader alike."""

from collections.abc import Mapping
from itertools import zip_longest
from typing import Any, Final

from dynacache.common.formatting import format_bytes, format_duration
from dynacache.common.wire.limits import (
    ARGUMENTS_REMEDY,
    BODY_REMEDY,
    KEY_REMEDY,
    STRONG_VALUE_REMEDY,
    Limit,
    collection_remedy,
    value_remedy,
)
from dynacache.core.observability.conditions import colocation_command, database_of

NOTES_LIMIT: Final = 10
"""The most limits that ``cluster status`` describes in text."""

_FIXED_REMEDIES: Final = {
    Limit.SCRIPT_TOO_LARGE: "do less in one call, or let a task queue's workers prefetch fewer tasks",
    Limit.STRONG_VALUE_TOO_LARGE: STRONG_VALUE_REMEDY,
    Limit.KEY_TOO_LONG: KEY_REMEDY,
    Limit.TOO_MANY_ARGUMENTS: ARGUMENTS_REMEDY,
    Limit.BODY_TOO_LARGE: BODY_REMEDY,
}
_OVERSIZED_PARTS: Final = {
    Limit.VALUE_TOO_LARGE: "a value, message or request",
    Limit.STRONG_VALUE_TOO_LARGE: "a value",
    Limit.KEY_TOO_LONG: "a key",
    Limit.BODY_TOO_LARGE: "an HTTP body",
}

_Row = Mapping[str, Any]


def remedy_for(limit: Limit, namespace: str | None, value_limit_bytes: int) -> str:
    """Return what an operator can do about a limit, on a node with this size limit."""
    if limit is Limit.CROSS_PARTITION:
        return colocation_command(database_of(namespace or ""))
    if limit is Limit.VALUE_TOO_LARGE:
        return value_remedy(value_limit_bytes)
    if limit in (Limit.COLLECTION_NEARLY_FULL, Limit.COLLECTION_FULL):
        return collection_remedy(value_limit_bytes)
    return _FIXED_REMEDIES[limit]


def merge_limits(reports: Mapping[str, _Row]) -> list[dict[str, Any]]:
    """Return one row for each limit and subject, with a ``summary`` that includes its remedy.

    The limits take turns, each with its most recent row first, so many rows of one do not hide another.
    """
    merged: dict[Limit, dict[tuple[str | None, str], dict[str, Any]]] = {limit: {} for limit in Limit}
    rows = [row for _, report in sorted(reports.items()) for row in _rows_of(report)]
    for row in sorted(rows, key=lambda row: row.get("age_s", 0)):
        is_cross_partition = row["limit"] == Limit.CROSS_PARTITION
        namespace = database_of(row["namespace"]) if is_cross_partition else row["namespace"]
        latest = merged[row["limit"]].setdefault((namespace, row["key"]), {**row, "count": 0})
        latest["count"] += row["count"]
    turns = zip_longest(*(by_subject.values() for by_subject in merged.values()))
    return [{**row, "summary": _summary(row)} for turn in turns for row in turn if row is not None]


def limit_notes(limits: list[dict[str, Any]]) -> list[str]:
    """Return the notes of ``cluster status`` for the result of `merge_limits`."""
    notes = [row["summary"] for row in limits[:NOTES_LIMIT]]
    if len(limits) > NOTES_LIMIT:
        notes.append(f"{len(limits) - NOTES_LIMIT} more like these are listed with --output json")
    return notes


def _rows_of(report: _Row) -> list[_Row]:
    return [row for row in report.get("limits", ()) if row["limit"] in list(Limit)]  # a newer node may know more


def _summary(row: _Row) -> str:
    """The key is users' text. Its ``repr`` has quotes, and escapes whatever could change the rest of the line."""
    limit = row["limit"]
    remedy = row["remedy"]
    if limit == Limit.CROSS_PARTITION:
        return (
            f"Redis database {database_of(row['namespace'])} refuses scripts or transactions with keys in different"
            f" partitions ({row['count']} so far); empty it and run `{remedy}`"
        )
    namespace = f"namespace {row['namespace']}" if row["namespace"] else "the default namespace"
    place = f"{row['key']!r} in {namespace}" if row["key"] else namespace
    if limit == Limit.COLLECTION_NEARLY_FULL:
        share = row["size_bytes"] / row["limit_bytes"]
        return f"the collection {place} is at {share:.0%} of its limit of {format_bytes(row['limit_bytes'])}; {remedy}"
    tally = f"{row['count']} so far, the last {format_duration(1000 * max(row['age_s'], 1))} ago"
    if limit in _OVERSIZED_PARTS:
        requests = "requests" if row["namespace"] is None else f"requests for {place}"
        excess = f"{_OVERSIZED_PARTS[limit]} above {format_bytes(row['limit_bytes'])}"
        return f"{requests} were refused for {excess} ({tally}); {remedy}"
    if limit == Limit.TOO_MANY_ARGUMENTS:
        return f"Redis commands or transactions in {namespace} were refused for too many arguments ({tally}); {remedy}"
    if limit == Limit.COLLECTION_FULL:
        return f"writes to the collection {place} were refused because it is full ({tally}); {remedy}"
    return f"scripts or transactions on {place} were refused as too large or too slow ({tally}); {remedy}"

"""`dynacache scan` and `dynacache watch`, which print keys as they arrive."""

import itertools
import json
import sys
import time
from collections.abc import Iterable
from typing import Annotated, Any, Literal

from cyclopts import Parameter

from dynacache.cli.command import Context, key_command
from dynacache.cli.database_zero import with_database_zero_note
from dynacache.cli.members import warn_of_missing_addresses
from dynacache.cli.options import (
    DURATION,
    LEVEL,
    Flag,
    check_minimum,
    encode_key,
)
from dynacache.cli.output import (
    Result,
    format_key,
    jsonable,
    plural,
)
from dynacache.common.formatting import format_timestamp
from dynacache.errors import InvalidRequest

_Changes = Annotated[
    tuple[Literal["set", "delete", "expire", "evict"], ...], Parameter(negative=(), show_default=False)
]
_POLL_S = 0.5


@key_command
def scan(
    context: Context,
    prefix: str = "",
    *,
    pattern: str | None = None,
    level: Annotated[Literal["one", "quorum", "all"] | None, LEVEL] = None,
    limit: int = 0,
    siblings: Flag = False,
    sizes: Flag = False,
    count: int = 20,
) -> Result:
    """List the keys of a namespace, or find what fills its memory.

    The keys have no particular order. A scan does not change what is evicted.

    Parameters
    ----------
    prefix
        List only keys with this prefix.
    pattern
        List only keys that match this glob pattern, with `*`, `?` and `[a-z]`.
    level
        How many replicas to scan; a key found on any of them is listed. Default: one.
    limit
        Stop after this many keys; 0 for no limit.
    siblings
        List only keys with concurrent values. Their TTLs are not renewed.
    sizes
        Show the memory by prefix and the largest keys. Below a given prefix, keys are grouped by their next part.
    count
        With --sizes, the number of rows in each table.
    """
    check_minimum("--count", count, 1)
    check_minimum("--limit", limit, 0)
    if siblings and sizes:
        raise InvalidRequest("--siblings: cannot be combined with --sizes")
    if level in ("quorum", "all"):
        warn_of_missing_addresses(context)
    keys = context.client.scan(
        encode_key(prefix), pattern=None if pattern is None else encode_key(pattern), level=level
    )
    most = min(limit, sys.maxsize) or None
    if siblings:
        from dynacache.cli.measuring import Measurer

        measurer = Measurer.of(context, needs_siblings=True)
        return measurer.noting_gaps(_listed(context, itertools.islice(measurer.with_siblings(keys), most), prefix))
    keys = itertools.islice(keys, most)
    if not sizes:
        return _listed(context, keys, prefix)
    from dynacache.cli.sizes import Tally, sizes_of

    return sizes_of(context, keys, Tally(encode_key(prefix), count), is_whole=not (prefix or pattern or limit))


def _listed(context: Context, keys: Iterable[bytes], prefix: str) -> Result:
    found: list[bytes] = []
    count = 0
    for key in keys:
        count += 1
        if context.output == "json":
            found.append(key)
        else:
            print(format_key(key))
    record = {"keys": found, "count": count}
    return Result(record) if count else with_database_zero_note(context, Result(record, error=_prefix_hint(prefix)))


def _prefix_hint(prefix: str) -> str:
    if prefix == "0":
        return "no key starts with '0'; unlike in Redis, scan takes a prefix and needs no cursor"
    return f"no key starts with {prefix!r}; use --pattern for wildcards" if "*" in prefix else ""


@key_command
def watch(
    context: Context,
    prefix: str = "",
    *,
    change: _Changes = (),
    limit: int = 0,
    seconds: Annotated[float | None, DURATION] = None,
) -> Result:
    """Print key events as they happen.

    Key events must be enabled: see `namespaces set --key-events`. With `--output json`, prints one document per line
    and the totals last.

    Parameters
    ----------
    prefix
        Watch only keys with this prefix.
    change
        Print only events of this kind; repeatable.
    limit
        Stop after this many events; 0 for no limit.
    seconds
        Stop after this long.
    """
    check_minimum("--limit", limit, 0)
    warn_of_missing_addresses(context)
    count = lost = 0
    with context.client.subscribe(encode_key(prefix), changes=list(change) or None) as events:
        deadline_s = float("inf") if seconds is None else time.monotonic() + seconds
        while (not limit or count < limit) and (left_s := deadline_s - time.monotonic()) > 0:
            item: Any = events.get(min(left_s, _POLL_S))
            if item is None:
                continue
            if hasattr(item, "change"):
                count += 1
                kind = item.change.name.lower()
                record = {"change": kind, "key": item.key, "at": item.at, "node": item.node}
                text = f"{format_timestamp(item.at * 1000)}  {kind:<6}  {format_key(item.key)}  ({item.node})"
            else:
                lost += item.count or 0
                record = {"lost": item.count, "node": item.node}
                text = describe_loss(item.node, item.count)
            print(json.dumps(jsonable(record)) if context.output == "json" else text, flush=True)
    return Result({"events": count, "lost": lost})


def describe_loss(node: str, count: int | None, noun: str = "event") -> str:
    """Return the line for an ``EventsLost``."""
    if count is None:
        return f"{noun}s from {node} may have been lost: the node was unreachable"
    return f"lost {plural(count, noun)} from {node}: they were not read fast enough"

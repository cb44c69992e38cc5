"""Describes the command table as ``COMMAND`` does. Cluster clients route their commands by these descriptions."""

from collections.abc import Mapping, Sequence
from typing import Final

from dynacache.core.redis.replies import CommandError, Reply, Unordered
from dynacache.core.redis.table import ALL_KEYS, COMMANDS, NO_KEYS, ONE_KEY, READ, WRITE, Command, lookup

_PUBLIC_FLAGS: Final = (WRITE, READ, "blocking", "pubsub", "no_auth", "no_multi")
_SHARD_CHANNELS: Final = {"SPUBLISH": ONE_KEY, "SSUBSCRIBE": ALL_KEYS, "SUNSUBSCRIBE": ALL_KEYS}
"""Clients route by these channels as they do by keys."""
_SORT_VALUE_COUNTS: Final = {b"LIMIT": 2, b"BY": 1, b"GET": 1, b"STORE": 1}
_TIPS: Final = {
    b"nondeterministic_output": "DUMP HRANDFIELD HSCAN INFO PTTL RANDOMKEY SCAN SPOP SRANDMEMBER SSCAN TIME TTL"
    " SLOWLOG|GET SLOWLOG|LEN ZRANDMEMBER ZSCAN",
    b"request_policy:all_nodes": "CONFIG|SET SCRIPT|FLUSH SCRIPT|LOAD SLOWLOG|GET SLOWLOG|LEN SLOWLOG|RESET",
    b"request_policy:all_shards": "DBSIZE FLUSHALL FLUSHDB INFO KEYS PING RANDOMKEY SCRIPT|EXISTS SCRIPT|KILL WAIT",
    b"request_policy:multi_shard": "DEL EXISTS MGET MSET TOUCH UNLINK",
    b"request_policy:special": "SCAN",
    b"response_policy:agg_logical_and": "SCRIPT|EXISTS",
    b"response_policy:agg_min": "WAIT",
    b"response_policy:agg_sum": "DBSIZE DEL EXISTS SLOWLOG|LEN TOUCH UNLINK",
    b"response_policy:all_succeeded": "CONFIG|SET FLUSHALL FLUSHDB MSET PING SCRIPT|FLUSH SCRIPT|LOAD SLOWLOG|RESET",
    b"response_policy:one_succeeded": "SCRIPT|KILL",
    b"response_policy:special": "INFO",
}
"""Which replies a client must not cache, to which nodes it sends a command, and how it combines their replies."""


def families() -> dict[bytes, list[Command]]:
    """Return the rows of the table by the first word of their names."""
    found: dict[bytes, list[Command]] = {}
    for name, row in COMMANDS.items():
        first_word, _, _ = name.lower().partition(b"|")
        found.setdefault(first_word, []).append(row)
    return found


def describe(name: bytes, known: Mapping[bytes, Sequence[Command]]) -> list[Reply] | None:
    """Return the entry of ``COMMAND INFO`` for one of the `families`, or for a subcommand such as ``script|load``."""
    if name in known:
        return _describe_family(name, known[name])
    row = COMMANDS.get(name.upper())
    return None if row is None else _describe_command(row)


def _describe_family(name: bytes, rows: Sequence[Command]) -> list[Reply]:
    subcommands = [_describe_command(row) for row in rows if row.words > 1]
    if not subcommands:
        (row,) = rows
        return _describe_command(row)
    runs_without_subcommand = len(subcommands) < len(rows)
    arity = -1 if runs_without_subcommand else -2
    return [name, arity, Unordered(), *NO_KEYS, Unordered(), Unordered(), Unordered(), subcommands]


def _describe_command(row: Command) -> list[Reply]:
    flags = Unordered(flag for flag in _PUBLIC_FLAGS if flag in row.flags)
    if row.name.endswith("_RO") and READ not in flags:
        flags.append(READ)
    if row.numkeys_at or row.name in ("SORT", "SORT_RO"):
        flags.append("movablekeys")
    keys = _SHARD_CHANNELS.get(row.name, row.keys)
    acl_categories = Unordered()
    tips = Unordered(tip for tip, names in _TIPS.items() if row.name in names.split())
    specifications = _key_specifications(row, is_read=READ in flags)
    subcommands = Unordered()
    return [row.name.lower().encode(), row.arity, flags, *keys, acl_categories, tips, specifications, subcommands]


def _key_specifications(row: Command, *, is_read: bool) -> Unordered:
    """Describe keys that follow their count, so that a client need not call ``COMMAND GETKEYS`` to find them."""
    specifications = Unordered()
    if not row.numkeys_at:
        return specifications
    has_destination = row.keys != NO_KEYS
    if has_destination:
        one_key = {b"lastkey": 0, b"keystep": 1, b"limit": 0}
        specifications.append(_specification("OW", row.keys.first, b"range", one_key))
    counted_keys = {b"keynumidx": 0, b"firstkey": 1, b"keystep": 1}
    access = "RO" if is_read or has_destination else "RW"
    specifications.append(_specification(access, row.numkeys_at, b"keynum", counted_keys))
    return specifications


def _specification(access: str, index: int, search: bytes, fields: dict[bytes, int]) -> Reply:
    return {
        b"flags": Unordered([access]),
        b"begin_search": {b"type": b"index", b"spec": {b"index": index}},
        b"find_keys": {b"type": search, b"spec": fields},
    }


def named_keys(words: Sequence[bytes]) -> list[bytes]:
    """Answer ``COMMAND GETKEYS``. Clients recognize the errors by Redis's words."""
    try:
        row = lookup(words)
    except CommandError:
        if words[0].upper() in COMMANDS:
            raise CommandError("ERR Invalid number of arguments specified for command") from None
        raise CommandError("ERR Invalid command specified") from None
    if row.keys == NO_KEYS and not row.numkeys_at:
        raise CommandError("ERR The command has no key arguments")
    keys = row.keys_in(words)
    if row.name == "SORT":
        return keys + _sort_destination(options=words[2:])
    counted = len(keys) - (row.keys != NO_KEYS)
    if row.numkeys_at and not (counted and words[row.numkeys_at] == b"%d" % counted):
        if "program" in row.flags:  # a script needs no keys
            return []
        raise CommandError("ERR Invalid arguments specified for command")
    return keys


def _sort_destination(options: Sequence[bytes]) -> list[bytes]:
    destination: list[bytes] = []
    at = 0
    while at + 1 < len(options):
        option = options[at].upper()
        if option == b"STORE":
            destination = [options[at + 1]]
        at += 1 + _SORT_VALUE_COUNTS.get(option, 0)
    return destination

"""The handlers of the Redis commands, one module per group. Importing this package fills the command table."""

from collections.abc import Sequence
from random import Random
from typing import Final

from dynacache.common.features import first_release
from dynacache.common.wire.messages import VALUE_LIMIT_BYTES
from dynacache.config import Config
from dynacache.core.redis.client import Client
from dynacache.core.redis.commands import (
    bitmaps,
    cluster,
    connection,
    dumping,
    expiry,
    hashes,
    hyperloglogs,
    keys,
    lists,
    pubsub,
    scans,
    scripts,
    sentinel,
    server,
    sets,
    sorted_algebra,
    sorted_sets,
    sorting,
    strings,
    tracking,
    transactions,
)
from dynacache.core.redis.execution import plan_of
from dynacache.core.redis.outdated import OVERWRITES, with_eviction
from dynacache.core.redis.oversized import plan_of_portion
from dynacache.core.redis.parser import Portion
from dynacache.core.redis.plans import Plan
from dynacache.core.redis.programs import Interpreter
from dynacache.core.redis.replies import CommandError, Several
from dynacache.core.redis.table import READ, WRITE, Command, lookup
from dynacache.core.storage.memory.workspace import Workspace

__all__ = ["GROUPS", "dispatch", "interpreter_of"]

GROUPS = tuple(
    dict.fromkeys(
        module.command.name
        for module in (
            *(strings, keys, dumping, expiry, scans, sorting, hashes, lists, sets, sorted_sets, sorted_algebra),
            *(bitmaps, hyperloglogs, pubsub, scripts, transactions, connection, tracking, server, cluster, sentinel),
        )
    )
)
"""The names of the groups, in the manual's order."""

_FRAMING_BYTES: Final = 64 * 1024
_HTTP = (b"POST", b"HOST:")
"""A web page can make a browser send a request whose body is commands, so these close the connection."""


def interpreter_of(config: Config, random: Random, workspace: Workspace) -> Interpreter:
    """Return what runs these commands in a node's transactions."""
    value_bytes = config.memory.value_limit_bytes
    reply_bytes = min(config.coordination.turn_reply_limit_bytes, VALUE_LIMIT_BYTES)
    buffer_bytes = max(config.coordination.turn_reply_limit_bytes, value_bytes)
    return Interpreter(random, value_bytes, max(reply_bytes, value_bytes) + _FRAMING_BYTES, buffer_bytes, workspace)


def dispatch(client: Client, words: Sequence[bytes]) -> Plan:
    """Check a command and return its plan. Errors are returned as replies."""
    transaction = client.transaction
    try:
        command = lookup(words)
        _check_state(client, command)
        if transaction is not None and "immediate" not in command.flags:
            return transactions.enqueue(client, transaction, command, words)
    except CommandError as error:
        if transaction is not None:
            transaction.has_failed = True
        if type(words) is Portion and client.is_authenticated:
            return plan_of_portion(client, words, dispatch)
        if words[0][:6].upper() in _HTTP:
            client.is_closing = True
            return Several()
        return error
    # The plan gets no variable. It may be an error, whose traceback would then form a cycle with this frame.
    if command.name in OVERWRITES:
        return with_eviction(client, words, plan_of(client, command, words))
    return plan_of(client, command, words)


def _uses_data(command: Command) -> bool:
    return command.has_keys or READ in command.flags or WRITE in command.flags


def _check_state(client: Client, command: Command) -> None:
    if not client.is_authenticated and "no_auth" not in command.flags:
        hint = f" {connection.SENTINELS_NEED_PASSWORD}" if command.group == sentinel.command.name else ""
        raise CommandError(f"NOAUTH Authentication required.{hint}")
    if client.is_cluster:
        if "no_auth" not in command.flags and not command.name.startswith("CLIENT|"):
            client.shared.host.slot_map()  # raises until the port can serve
    elif "cluster" in command.flags:
        name, _, _ = command.name.partition("|")
        raise CommandError(f"ERR unknown command '{name}': it is supported only on the port of --resp-cluster-port")
    if not client.knows_database_zero and not client.namespace and _uses_data(command):
        raise CommandError(client.shared.host.unavailable() or "LOADING the namespace settings are not known yet")
    if command.since and not client.shared.host.has_feature(command.since):
        refusal = f"ERR {command.name} needs release {first_release(command.since)} or later on every node"
        raise CommandError(client.shared.host.unavailable() or refusal)
    if (client.channels or client.patterns) and client.protocol == 2 and "subscribed" not in command.flags:
        raise CommandError(
            f"ERR Can't execute '{command.name.lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET"
            " are allowed in this context"
        )

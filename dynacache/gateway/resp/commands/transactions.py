"""``MULTI``, ``EXEC`` and ``WATCH``.

A transaction whose commands are single writes to different keys of one partition is sent as a native atomic batch. Any
other runs in order, without isolation. ``WATCH`` is honored by making the batch's writes conditional on the versions
that it saw, or for reads by checking those versions afterwards. Otherwise ``EXEC`` fails and runs nothing.
"""

from collections.abc import Sequence
from itertools import groupby
from types import GeneratorType
from typing import Any, Final

from dynacache.errors import DynacacheError, RequestError
from dynacache.events import Message
from dynacache.gateway.resp import native
from dynacache.gateway.resp.client import Client, Transaction
from dynacache.gateway.resp.native import Entry
from dynacache.gateway.resp.parser import ARGUMENT_BYTES
from dynacache.gateway.resp.plans import Ask, Plan, Request, Script, each, gather
from dynacache.gateway.resp.replies import NULL_ARRAY, OK, CommandError, translated
from dynacache.gateway.resp.table import ALL_KEYS, NO_KEYS, READ, WRITE, Command, Group
from dynacache.namespaces.names import namespace_of
from dynacache.wire.messages import BATCH, BATCH_LIMIT_COUNT, SET
from dynacache.wire.requests import IN_BATCH, only_reads, positions

command = Group("Transactions", NO_KEYS)

_Queued = tuple[Command, Sequence[bytes]]
_CONDITION_AT: Final = positions("condition")
_WATCH_LIMIT_COUNT: Final = BATCH_LIMIT_COUNT
_SEE: Final = "See [Transactions](../guides/redis.md#transactions)."


def enqueue(client: Client, transaction: Transaction, queued: Command, words: Sequence[bytes]) -> str:
    """Add a command to the open transaction. Raises CommandError."""
    if "no_multi" in queued.flags:
        raise CommandError("ERR Command not allowed inside a transaction")
    if not transaction.has_failed:
        size_bytes = transaction.size_bytes + sum(map(len, words)) + ARGUMENT_BYTES * len(words)
        if size_bytes > client.shared.request_limit_bytes:
            transaction.commands, transaction.size_bytes = [], 0
            raise CommandError(f"ERR a transaction can have at most {client.shared.request_limit_bytes} bytes")
        transaction.commands.append((queued, words))
        transaction.size_bytes = size_bytes
    return "QUEUED"


@command("MULTI", 1, "immediate", note=_SEE)
def _multi(client: Client) -> str:
    if client.transaction is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    client.transaction = Transaction()
    return OK


@command("DISCARD", 1, "immediate")
def _discard(client: Client) -> str:
    if client.transaction is None:
        raise CommandError("ERR DISCARD without MULTI")
    client.transaction = None
    return _unwatch(client)


@command("UNWATCH", 1)
def _unwatch(client: Client) -> str:
    client.watched = {}
    return OK


@command("WATCH", -2, "immediate", keys=ALL_KEYS, note=_SEE)
def _watch(client: Client, *keys: bytes) -> Script[str]:
    if client.transaction is not None:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    new = [key for key in dict.fromkeys(map(client.key, keys)) if key not in client.watched]
    if len(new) + len(client.watched) > _WATCH_LIMIT_COUNT:
        raise CommandError(f"ERR at most {_WATCH_LIMIT_COUNT} keys can be watched")
    for key in new:  # every later read must see at least this version
        client.shared.pins.add(key)
    client.watched |= zip(new, (yield gather([native.fetch(key) for key in new])), strict=True)
    return OK


@command("EXEC", 1, "immediate", note=_SEE)
def _exec(client: Client) -> Script[Any]:
    transaction, watched = client.transaction, client.watched
    if transaction is None:
        raise CommandError("ERR EXEC without MULTI")
    client.transaction, client.watched = None, {}
    if transaction.has_failed:
        raise CommandError("EXECABORT Transaction discarded because of previous errors.")
    client.is_executing = True
    try:
        if watched:
            return (yield from _run_watched(client, transaction.commands, watched))
        asks = _as_batch(client, transaction.commands)
        if asks and sum(len(ask.requests) for ask in asks) > 1:
            replies = yield from _try_batch(asks)
            if replies is not None:
                return replies
        return (yield from _run_in_order(client, transaction.commands))
    finally:
        client.is_executing = False


def _plan(client: Client, queued: _Queued) -> Plan:
    try:
        return queued[0].handler(client, *queued[1][queued[0].words :])
    except CommandError as error:
        return error
    except DynacacheError as error:
        return translated(error)


def _run_in_order(client: Client, commands: Sequence[_Queued]) -> Script[list[Any]]:
    """Run one command after the other. Consecutive ones of the same name share a round, as in a pipeline."""
    replies: list[Any] = []
    for _, same in groupby(commands, key=lambda queued: queued[0].name):
        for is_ask, group in groupby([_plan(client, queued) for queued in same], key=lambda plan: type(plan) is Ask):
            plans = list(group)
            outcomes = (yield each(plans)) if is_ask else plans
            for plan, outcome in zip(plans, outcomes, strict=True):
                try:
                    rest = plan.fallback() if is_ask and plan.needs_fallback(outcome) else outcome
                    replies.append((yield from rest) if type(rest) is GeneratorType else rest)
                except CommandError as error:
                    replies.append(error)
                except DynacacheError as error:
                    replies.append(translated(error))
    return replies


def _as_batch(client: Client, commands: Sequence[_Queued]) -> list[Ask] | None:
    """Return the commands' Asks if their requests can be one atomic batch."""
    if not 0 < len(commands) <= BATCH_LIMIT_COUNT or not all(WRITE in queued.flags for queued, _ in commands):
        return None
    asks, keys, partitions = [], set(), set()
    for queued in commands:
        asks.append(ask := _plan(client, queued))
        if type(ask) is not Ask:
            return None
        for request in ask.requests:
            if request[0] not in IN_BATCH or only_reads(request) or request[2] in keys:
                return None
            keys.add(request[2])
            partitions.add(client.shared.host.partition_of(request[2]))
            if len(partitions) > 1 or len(keys) > BATCH_LIMIT_COUNT:
                return None
    return asks


def _batch(asks: Sequence[Ask]) -> Ask:
    """Send Asks as a batch. The reply is their outcomes, or None if a condition failed."""
    combined = each(asks)

    def finish(reply: Message) -> Any:
        return None if reply[2] else combined.finish(*[(answer[0], 0, *answer[1:]) for answer in reply[3]])

    return Ask([[BATCH, 0, [[request[0], *request[2:]] for request in combined.requests]]], finish)


def _try_batch(asks: Sequence[Ask]) -> Script[list[Any] | None]:
    """Return None if nothing was applied because of one command. Redis would run the others."""
    try:
        replies: list[Any] | None = yield _batch(asks)
    except CommandError as error:
        if not isinstance(error.cause, RequestError):
            raise
        return None
    return replies


def _has_changed(watched: dict[bytes, Entry]) -> Script[bool]:
    entries: list[Entry] = yield gather([native.fetch(key) for key in watched])
    return entries != list(watched.values())


def _guard(requests: Sequence[Request], watched: dict[bytes, Entry]) -> bool:
    """Make the writes of the watched keys conditional. Return False if that does not cover every watched key."""
    guarded = 0
    for request in requests:
        at = _CONDITION_AT.get(request[0])
        if at is not None and request[at]:
            return False
        if at is not None and request[2] in watched:
            request[at : at + 2] = watched[request[2]].condition()
            guarded += 1
    return guarded == len(watched)


def _run_watched(client: Client, commands: Sequence[_Queued], watched: dict[bytes, Entry]) -> Script[Any]:
    for key, seen in watched.items():
        if not seen.found and client.shared.host.is_strong(namespace_of(key)):  # there, a miss has no version
            raise CommandError(
                "EXECABORT Transaction discarded: a strong namespace cannot WATCH a missing key; create it first with"
                " SET NX"
            )
        client.shared.pins.add(key)
    if all(READ in queued.flags for queued, _ in commands):
        replies = yield from _run_in_order(client, commands)
        return NULL_ARRAY if (yield from _has_changed(watched)) else replies
    if (yield from _has_changed(watched)):
        return NULL_ARRAY
    asks = _as_batch(client, commands)
    if asks is None or not _guard([request for ask in asks for request in ask.requests], watched):
        raise CommandError(
            "EXECABORT Transaction discarded: with WATCH, it must SET or DEL every watched key, and be atomic (single"
            " writes to different keys with one hash tag)"
        )
    (request, *others), (entry, *_) = [request for ask in asks for request in ask.requests], watched.values()
    if not others and (entry.found or request[0] == SET):  # a strong namespace has no batches
        return (yield Ask([request], lambda reply: [asks[0].outcome([reply])] if reply[2] else NULL_ARRAY))
    replies = yield _batch(asks)
    return NULL_ARRAY if replies is None else replies

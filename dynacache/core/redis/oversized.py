"""Answers a command or a transaction that is larger than a node receives.

A delete runs portion by portion, because libraries clear a cache with one ``DEL`` of all its keys. Anything else is
refused and reported, and the values that it was to replace are evicted (``redis.outdated``).
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.limits import ARGUMENTS_REMEDY, Limit, TooLarge, value_remedy
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.core.redis import outdated
from dynacache.core.redis.client import Client, Transaction
from dynacache.core.redis.parser import ARGUMENT_BYTES, DISCARDED, Portion
from dynacache.core.redis.plans import Plan, Steps, run
from dynacache.core.redis.replies import CommandError, Encoded, Several, encode, sum_of_replies
from dynacache.core.redis.table import COMMANDS

_DELETES: Final = (b"DEL", b"UNLINK")


def plan_of_portion(client: Client, portion: Portion, dispatch: Callable[[Client, Sequence[bytes]], Plan]) -> Plan:
    """Return the plan for a portion of an oversized command. Only the last one has a reply."""
    command = portion.command
    first_words = command.first_words
    is_whole = bool(first_words) and not command.is_malformed
    if is_whole and first_words[0].upper() in _DELETES and client.transaction is None:
        return _delete(client, portion, dispatch)
    reply: Any = Several()
    if portion.is_last:
        reply = _refuse(client, "a command", first_words, command.word_count, command.size_bytes)
    if not is_whole:
        return reply
    targets = outdated.targets_of(first_words, portion.words, portion.start)
    if client.transaction is None:
        return outdated.evict(client, targets, reply)
    return _abandon(client, client.transaction, targets, reply)


def refuse_transaction(client: Client, transaction: Transaction, words: Sequence[bytes]) -> Plan:
    """Return the plan of the command with which a transaction exceeds the limit."""
    all_words = [words, *(queued for _, queued in transaction.commands)]
    word_count = sum(map(len, all_words))
    size_bytes = transaction.size_bytes + sum(map(len, words)) - ARGUMENT_BYTES * (word_count - len(words))
    refusal = _refuse(client, "a transaction", words, word_count, size_bytes)
    return _abandon(client, transaction, outdated.targets_of(words, words), refusal)


def skip_queued(client: Client, transaction: Transaction, words: Sequence[bytes], reply: str) -> Plan:
    """Return the plan of a later command of such a transaction."""
    return outdated.evict(client, outdated.targets_of(words, words), reply) if _evicts(client, transaction) else reply


def _abandon(client: Client, transaction: Transaction, targets: list[outdated.Target], reply: Any) -> Plan:
    """Fail a transaction for its size, and let go of its commands."""
    commands = transaction.commands
    transaction.commands = []
    transaction.size_bytes = 0
    transaction.has_failed = True
    transaction.is_oversized = True

    def steps() -> Steps[Any]:
        yield from outdated.evict_all(client, commands)
        yield from outdated.evict_in_rounds(client, targets)
        return reply

    return steps() if _evicts(client, transaction) else reply


def _evicts(client: Client, transaction: Transaction) -> bool:
    return not client.watched and not transaction.has_select


def _delete(client: Client, portion: Portion, dispatch: Callable[[Client, Sequence[bytes]], Plan]) -> Steps[Any]:
    keys = portion.words[0 if portion.start else 1 :]
    if client.tracking:  # it cannot see these keys, and a connection must read its own writes
        client.tracking.flush()
    try:
        if any(key is DISCARDED for key in keys):
            raise CommandError(f"ERR a key must be 1 to {USER_KEY_LIMIT_BYTES} bytes long")
        reply = yield from run(dispatch(client, [portion.command.first_words[0], *keys]))
    except CommandError as error:
        reply = error.with_traceback(None)
    client.portion_replies.append(encode(reply, client.protocol))
    if not portion.is_last:
        return Several()
    replies = client.portion_replies
    client.portion_replies = []
    return Encoded(sum_of_replies(replies))


def _refuse(client: Client, what: str, words: Sequence[bytes], word_count: int, size_bytes: int) -> CommandError:
    """Report a refusal, and return its error. ``words`` are the first ones of the command that exceeds the limit."""
    limit_bytes = client.shared.request_limit_bytes
    if ARGUMENT_BYTES * word_count > size_bytes:
        client.shared.host.count_refusal(Limit.TOO_MANY_ARGUMENTS, client.namespace)
        return CommandError(
            f"ERR too many arguments: got {word_count}, and {what} can have at most {limit_bytes} bytes, counting"
            f" {ARGUMENT_BYTES} more for each; {ARGUMENTS_REMEDY}"
        )
    value_bytes = client.value_limit_bytes
    text = f"{what} can have at most {limit_bytes} bytes, and a value at most {value_bytes}"
    key = _first_key(client, words)
    return client.refuse(TooLarge(f"{text}; {value_remedy(value_bytes)}", Limit.VALUE_TOO_LARGE, key))


def _first_key(client: Client, words: Sequence[bytes]) -> bytes:
    """Return the first key or channel, qualified, or nothing if it is not among the words."""
    command = COMMANDS.get(words[0].upper()) if words else None
    if command is None or len(words) <= max(command.numkeys_at, 1):
        return b""
    if "pubsub" in command.flags:
        namespace = client.namespace_of_channels
        name = words[1]
    else:
        namespace = client.namespace
        name = next(iter(command.keys_in(words)), b"")
    return qualify(namespace, name) if name and name is not DISCARDED else b""

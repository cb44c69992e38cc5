"""Describes slow Redis commands for the slow log."""

from collections.abc import Sequence

from dynacache.core.observability.slow_log import WORDS_LIMIT, Sender, SlowLog
from dynacache.core.redis.client import Client
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.table import lookup


def sender_of(client: Client) -> Sender:
    """Return how the slow log names a connection."""
    return Sender("redis", client.address, client.labels.get("name") or (client.user if client.token_id else ""))


def log_slow_command(log: SlowLog, client: Client, words: Sequence[bytes], duration_s: float) -> None:
    """Add a command, unless it waits on purpose. Passwords are left out."""
    try:
        command = lookup(words)
    except CommandError:
        return
    if "blocking" in command.flags or not client.is_authenticated:
        return
    if "no_auth" in command.flags:
        words = words[:1]
    keys = client.keys(command, words[:WORDS_LIMIT])
    log.add(duration_s, sender_of(client), words, keys)

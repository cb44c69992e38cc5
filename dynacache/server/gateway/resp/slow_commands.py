"""Describes slow Redis commands for the slow log."""

from dynacache.common.namespaces.names import user_key
from dynacache.core.observability.slow_log import WORDS_LIMIT, Sender, SlowLog
from dynacache.core.redis.client import Client
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.statistics import Started
from dynacache.core.redis.table import lookup


def sender_of(client: Client) -> Sender:
    """Return how the slow log names a connection."""
    return Sender("redis", client.address, client.labels.get("name") or (client.user if client.token_id else ""))


def log_slow_command(log: SlowLog, client: Client, started: Started, ended_s: float, has_failed: bool) -> None:
    """Add a command, unless it waits on purpose. The arguments of a failed one may be a misplaced password."""
    words = started.words
    try:
        command = lookup(words)
    except CommandError:
        return
    if "blocking" in command.flags or not client.is_authenticated:
        return
    keys = client.keys(command, words[:WORDS_LIMIT])
    if started.queued:
        first_keys = (client.keys(queued, each[:WORDS_LIMIT]) for queued, each in started.queued[:WORDS_LIMIT])
        keys = next(filter(None, first_keys), [])[:1]
        words = [*words, *map(user_key, keys), b"(%d commands)" % len(started.queued)]
    elif has_failed or "no_auth" in command.flags:
        words = [*words[: command.words], *map(user_key, keys)]
    log.add(started.began_s, ended_s, sender_of(client), words, keys)

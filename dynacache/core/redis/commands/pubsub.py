"""Publish and subscribe. The subscriptions themselves are kept by the `Host`.

Many clients do not wait for a subscription to be confirmed. So a command takes effect on this node as it is parsed, and
does not wait for the confirmation of the one before it.
"""

import enum
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import chain
from typing import Final

from dynacache.common.namespaces.names import prefix
from dynacache.common.placement.partitions import slot_of
from dynacache.common.wire.channel_names import channel_of, name_of
from dynacache.common.wire.messages import LISTEN
from dynacache.common.wire.patterns import compile_pattern
from dynacache.common.wire.requests import build
from dynacache.core.redis import native
from dynacache.core.redis.client import Caller, Client
from dynacache.core.redis.plans import Deferred, Plan, Steps
from dynacache.core.redis.replies import CommandError, Push, Several
from dynacache.core.redis.table import NO_KEYS, Group

command = Group("Pub/sub", NO_KEYS)

_FLAGS: Final = "pubsub subscribed no_multi"
_SUBSCRIBE_NOTE: Final = (
    "Counts on this node at once, and on all nodes when it is confirmed."
    " Databases 0 to 15 share the channels of the default namespace."
)
_COUNTS_NOTE: Final = "For the whole cluster. On the cluster port, for the node's Redis connections."
_SHARD_COUNTS_NOTE: Final = "For the whole cluster. On the cluster port, only the channels of the node's slots."
_PUBLISH_NOTE: Final = "Returns the number of subscribers reached in the whole cluster, each counted once."


class _Kind(enum.Enum):
    """What a command subscribes to. The value is the prefix of the command's name."""

    CHANNEL = b""
    PATTERN = b"p"
    SHARD = b"s"


@command("PUBLISH", 3, "pubsub in_program", is_shard=False, note=_PUBLISH_NOTE)
@command("SPUBLISH", 3, "pubsub in_program", is_shard=True, note=_PUBLISH_NOTE)
def _publish(client: Caller, name: bytes, message: bytes, *, is_shard: bool) -> Steps[int]:
    channel = client.key(channel_of(name, is_shard=is_shard), client.namespace_of_channels)
    receivers: int = yield native.send(native.publish(channel, message))
    return receivers


@command("SUBSCRIBE", -2, _FLAGS, kind=_Kind.CHANNEL, is_adding=True, note=_SUBSCRIBE_NOTE)
@command("PSUBSCRIBE", -2, _FLAGS, kind=_Kind.PATTERN, is_adding=True, note=_SUBSCRIBE_NOTE)
@command("SSUBSCRIBE", -2, _FLAGS, kind=_Kind.SHARD, is_adding=True, note=_SUBSCRIBE_NOTE)
@command("UNSUBSCRIBE", -1, _FLAGS, kind=_Kind.CHANNEL, is_adding=False)
@command("PUNSUBSCRIBE", -1, _FLAGS, kind=_Kind.PATTERN, is_adding=False)
@command("SUNSUBSCRIBE", -1, _FLAGS, kind=_Kind.SHARD, is_adding=False)
def _subscription(client: Client, *names: bytes, kind: _Kind, is_adding: bool) -> Plan:
    def change() -> Plan:
        return _change_subscriptions(client, names, kind=kind, is_adding=is_adding)

    def change_after_earlier_commands() -> Steps[Plan]:
        yield native.barrier()
        return change()

    if client.deferred:  # only other subscription commands are unanswered
        return change()
    return change_after_earlier_commands()


def _change_subscriptions(client: Client, names: Sequence[bytes], *, kind: _Kind, is_adding: bool) -> Plan:
    """Add or remove subscriptions. The reply is one confirmation per name, deferred until all nodes have the change."""
    are_patterns = kind is _Kind.PATTERN
    is_shard = kind is _Kind.SHARD
    subscribed = client.patterns if are_patterns else client.channels
    action = kind.value + (b"subscribe" if is_adding else b"unsubscribe")
    shard_count = client.shard_count
    # As in Redis, a confirmation counts shard channels apart from channels and patterns.
    counted = shard_count if is_shard else len(client.channels) - shard_count + len(client.patterns)
    uncounted = len(client.channels) + len(client.patterns) - counted
    if not are_patterns:
        names = [channel_of(name, is_shard=is_shard) for name in names]
    if is_adding:
        _select_channel_namespace(client)
        for name in names:
            client.key(name)  # checks its length
        changed = [name for name in dict.fromkeys(names) if name not in subscribed]
    else:
        names = names or [name for name, is_its_shard in subscribed.items() if is_its_shard == is_shard]
        changed = [name for name in dict.fromkeys(names) if name in subscribed]
    if not names:
        return Push([action, None, counted])
    deferred = Deferred()
    confirmations = Several()

    def confirm() -> None:
        assert deferred.finish is not None
        deferred.finish(confirmations)

    if changed:
        channels = [] if are_patterns else changed
        patterns = changed if are_patterns else []
        client.shared.host.subscribe(client, channels, patterns, is_adding, confirm)
    if is_shard:
        client.shard_count += len(changed) if is_adding else -len(changed)
    for name in names:
        if is_adding:
            subscribed[name] = is_shard
        else:
            subscribed.pop(name, None)
        count = len(client.channels) + len(client.patterns) - uncounted
        confirmations.append(Push([action, name_of(name) if is_shard else name, count]))
    return deferred if changed else confirmations


def _select_channel_namespace(client: Client) -> None:
    """Prepare a connection to subscribe in its selected namespace. Raises if it has subscriptions in another."""
    namespace = client.namespace_of_channels
    if client.channel_namespace == namespace:
        return
    if client.channels or client.patterns:
        raise CommandError("ERR a connection can subscribe in one namespace at a time")
    client.shared.host.unsubscribe(client)
    client.channel_namespace = namespace


def _authorize(client: Client, *, channels: Sequence[bytes] = (), patterns: Sequence[bytes] = ()) -> None:
    """Raise unless the connection may subscribe to the names that it asks about."""
    if channels or patterns:
        request = build(
            LISTEN,
            subscription=1,
            namespace_prefix=prefix(client.namespace_of_channels),
            channels=list(channels),
            patterns=list(patterns),
        )
        client.shared.host.authorize(client, [request])


def _local_counts(client: Client, *, are_patterns: bool) -> Counter[bytes]:
    """Count the subscriptions of this node's Redis connections, because cluster clients add up all nodes' answers."""
    namespace = client.namespace_of_channels
    others = [other for other in client.shared.clients.values() if other.channel_namespace == namespace]
    return Counter(chain.from_iterable(other.patterns if are_patterns else other.channels for other in others))


def _answers_for(client: Client, shard_name: bytes) -> bool:
    """Return whether this node reports a shard channel. On the cluster port, only the node of its slot does."""
    if not client.is_cluster:
        return True
    slot_map = client.shared.host.slot_map()
    return slot_map.primary_of(slot_of(shard_name)) == slot_map.own


@command("PUBSUB|CHANNELS", -2, "pubsub", is_shard=False, note=_COUNTS_NOTE)
@command("PUBSUB|SHARDCHANNELS", -2, "pubsub", is_shard=True, note=_SHARD_COUNTS_NOTE)
def _channels(client: Client, pattern: bytes = b"*", *extra: bytes, is_shard: bool) -> list[bytes]:
    if extra:
        name = "SHARDCHANNELS" if is_shard else "CHANNELS"
        raise CommandError(f"ERR unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP.")
    if not pattern:
        return []
    matches = compile_pattern(pattern)
    _authorize(client, patterns=[pattern])
    names = client.shared.host.channels().subscribed(
        client.namespace_of_channels, are_patterns=False, is_shard=is_shard
    )
    if is_shard:
        names = [name for name in map(name_of, names) if _answers_for(client, name)]
    elif client.is_cluster:
        names = list(filter(_local_counts(client, are_patterns=False).get, names))
    return list(filter(matches, names))


@command("PUBSUB|NUMSUB", -2, "pubsub", is_shard=False, note=_COUNTS_NOTE)
@command("PUBSUB|SHARDNUMSUB", -2, "pubsub", is_shard=True, note=_SHARD_COUNTS_NOTE)
def _numsub(client: Client, *names: bytes, is_shard: bool) -> list[bytes | int]:
    _authorize(client, channels=names)
    channels = [channel_of(name, is_shard=is_shard) for name in names]
    if client.is_cluster and not is_shard:
        local = _local_counts(client, are_patterns=False)
        counts = [local[channel] for channel in channels]
    else:
        subscribers = partial(client.shared.host.channels().subscribers, client.namespace_of_channels)
        counts = [subscribers(channel) if _answers_for(client, name_of(channel)) else 0 for channel in channels]
    return list(chain.from_iterable(zip(names, counts, strict=True)))


@command("PUBSUB|NUMPAT", 2, "pubsub", note=_COUNTS_NOTE)
def _numpat(client: Client) -> int:
    _authorize(client, patterns=[b"*"])
    if client.is_cluster:
        return len(_local_counts(client, are_patterns=True))
    return client.shared.host.channels().subscribed_count(client.namespace_of_channels, are_patterns=True)

"""Publish and subscribe. The subscriptions themselves are kept by the `Host`."""

from typing import Any, Final

from dynacache.gateway.resp import native
from dynacache.gateway.resp.client import Caller, Client
from dynacache.gateway.resp.plans import Ask, Script, Sleep
from dynacache.gateway.resp.replies import CommandError, Push, Several
from dynacache.gateway.resp.table import NO_KEYS, Group
from dynacache.namespaces.names import DEFAULT
from dynacache.wire.messages import PAYLOAD_RAW, PUBLISH
from dynacache.wire.patterns import compile_pattern

command = Group("Pub/sub", NO_KEYS)

_FLAGS: Final = "pubsub subscribed no_multi"
_SCOPED: Final = "Databases 0 to 15 share the channels of the default namespace."


def _namespace(client: Caller) -> str:
    return DEFAULT if client.namespace.isdigit() else client.namespace


def deliver(client: Client, channel: bytes, message: bytes) -> None:
    """Send a published message once for the channel and once for each pattern that it matches."""
    if channel in client.channels:
        client.push(Push([b"message", channel, message]))
    for pattern in client.patterns:
        if compile_pattern(pattern)(channel):
            client.push(Push([b"pmessage", pattern, channel, message]))


@command(
    "PUBLISH",
    3,
    "pubsub in_program",
    note="Returns the number of subscribers reached in the whole cluster, each counted once.",
)
def _publish(client: Caller, channel: bytes, message: bytes) -> Script[int]:
    receivers: int = yield Ask(
        [[PUBLISH, 0, client.key(channel, _namespace(client)), PAYLOAD_RAW, message]], native.result
    )
    return receivers


def _apply(client: Client, channels: dict[bytes, None], patterns: dict[bytes, None]) -> Script[None]:
    """Have the cluster deliver these. The connection takes them over afterwards, so its reply precedes any message."""
    outcome: list[CommandError | None] = []

    def done(error: CommandError | None) -> None:
        outcome.append(error)
        client.wake()

    client.shared.host.subscribe(client, list(channels), list(patterns), done)
    while not outcome:
        yield Sleep(1)
    if outcome[0] is not None:
        raise outcome[0]
    client.channels, client.patterns = channels, patterns


@command("SUBSCRIBE", -2, _FLAGS, b"subscribe", note=_SCOPED)
@command("PSUBSCRIBE", -2, _FLAGS, b"psubscribe", note=_SCOPED)
@command("UNSUBSCRIBE", -1, _FLAGS, b"unsubscribe")
@command("PUNSUBSCRIBE", -1, _FLAGS, b"punsubscribe")
def _change(client: Client, kind: bytes, *names: bytes) -> Script[Any]:
    channels, patterns = dict(client.channels), dict(client.patterns)
    changed, replies = patterns if kind.startswith(b"p") else channels, Several()
    if not channels and not patterns:
        client.channel_namespace = _namespace(client)
    elif client.channel_namespace != _namespace(client) and b"un" not in kind:
        raise CommandError("ERR a connection can subscribe in one namespace at a time")
    for name in names or list(changed):
        if b"un" in kind:
            changed.pop(name, None)
        else:
            client.key(name)  # checks its length
            changed[name] = None
        replies.append(Push([kind, name, len(channels) + len(patterns)]))
    if (channels, patterns) != (client.channels, client.patterns):
        yield from _apply(client, channels, patterns)
    return replies or Push([kind, None, len(channels) + len(patterns)])

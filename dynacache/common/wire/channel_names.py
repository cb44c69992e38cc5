"""The names of Redis's shard channels, which are separate from ordinary channels and match no pattern.

A shard channel is a channel whose name has a reserved suffix. So nodes of every release can keep its subscriptions,
and a token's prefixes apply to it. The suffix is not valid UTF-8, so it cannot complete such a prefix.
"""

from typing import Final

from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.errors import InvalidRequest

_SUFFIX: Final = b"\xff\x00shard"
_SHARD_NAME_LIMIT_BYTES: Final = USER_KEY_LIMIT_BYTES - len(_SUFFIX)


def channel_of(name: bytes, *, is_shard: bool) -> bytes:
    """Return the channel that a Redis command names. Raises ``InvalidRequest``."""
    if not is_shard:
        if is_sharded(name):
            raise InvalidRequest(f"channel: names that end with {_SUFFIX!r} are reserved for shard channels")
        return name
    if not 0 < len(name) <= _SHARD_NAME_LIMIT_BYTES:
        raise InvalidRequest(f"shard channel: got {len(name)} bytes, expected 1 to {_SHARD_NAME_LIMIT_BYTES}")
    return name + _SUFFIX


def is_sharded(channel: bytes) -> bool:
    """Return whether a channel is a shard channel."""
    return channel.endswith(_SUFFIX)


def name_of(channel: bytes) -> bytes:
    """Return the name by which Redis clients know a channel."""
    return channel.removesuffix(_SUFFIX)

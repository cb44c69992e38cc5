"""MessagePack encoding for records."""

import msgpack

__all__ = ["pack"]


def pack(value: object) -> bytes:
    """Encode a value with a new encoder. A shared one is not thread-safe and never releases its largest buffer."""
    packed: bytes = msgpack.Packer(buf_size=256).pack(value)
    return packed

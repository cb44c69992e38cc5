"""MessagePack encoding for records.

A shared encoder is not thread-safe and never releases its largest buffer.
"""

import msgpack


def pack(value: object) -> bytes:
    """Encode a value with a new encoder."""
    packed: bytes = msgpack.Packer(buf_size=256).pack(value)
    return packed

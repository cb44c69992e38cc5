"""Closes a socket so that unsent requests are never delivered later.

An unanswered call may be retried elsewhere. If its first attempt were delivered when the network heals, it would be
applied after newer writes.
"""

import contextlib
import socket
import struct

_AT_ONCE = struct.pack("ii", 1, 0)


def close_now(ended: socket.socket, *, discard: bool) -> None:
    """Close a socket. With ``discard``, drop unsent bytes and reset the connection."""
    if discard:
        with contextlib.suppress(OSError):
            ended.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
    ended.close()

"""A Redis client in virtual time. It has a pool of connections to each node and, like most, retries nothing."""

import socket
from collections import defaultdict

PORT = 6379
TIMEOUT_S = 5


class RedisCall:
    def __init__(self, sock, words, deadline_s):
        self.sock = sock
        self.unsent = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w.encode()) for w in words)
        self.deadline_s = deadline_s


class RedisClient:
    def __init__(self, host):
        self.host = host
        self._idle = defaultdict(list)
        self._calls = {}

    def send(self, node, words, finished):
        """Start a command. `poll` passes its reply to `finished`, or None if it has failed."""
        idle = self._idle[node] = [sock for sock in self._idle[node] if _read(sock) is None]
        sock = idle.pop() if idle else self.host.dial(socket.AF_INET, (node, PORT))
        call = RedisCall(sock, words, self.host.monotonic() + TIMEOUT_S)
        self._calls[call] = node, finished
        _write(call)

    def poll(self):
        for call, (node, finished) in list(self._calls.items()):
            _write(call)
            reply = _read(call.sock)
            if reply is None and self.host.monotonic() < call.deadline_s:
                continue
            del self._calls[call]
            if reply:
                self._idle[node].append(call.sock)
            else:
                call.sock.close()
            finished(reply if reply and not reply.startswith(b"-") else None)


def _write(call):
    try:
        if call.unsent:
            call.sock.send(call.unsent)
            call.unsent = b""
    except OSError:  # it is still connecting
        pass


def _read(sock):
    """Return a short reply, no bytes if the connection has closed, or None."""
    try:
        return sock.recv(4096)
    except BlockingIOError:
        return None

"""A plain Redis client that keeps the exact type of every reply."""

import socket

from dynacache.cli.bench.load.resp import encode_command
from tests.processes.nodes import HOST, until


def port_of(process):
    """The port of a node's Redis listener."""
    (line,) = until(lambda: process.log("resp.listening"), 60, "the Redis listener is up")
    return int(line["url"].rpartition(":")[2])


def words_of(command):
    """A command given as one string or as a sequence of words."""
    words = command.split() if isinstance(command, str) else command
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


class Link:
    """Bulk strings, integers and arrays are bytes, ints and lists. Any other reply is (type byte, content)."""

    def __init__(self, port, protocol=2, tls=None):
        self.socket = socket.create_connection((HOST, port), 60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname=HOST)
        self.lines = self.socket.makefile("rb")
        if protocol == 3:
            assert self("HELLO 3")[0] == "%"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.lines.close()
        self.socket.close()

    def __call__(self, *command):
        return self.pipeline([command[0] if len(command) == 1 else command])[0]

    def send(self, *commands):
        self.socket.sendall(b"".join(encode_command(*words_of(command)) for command in commands))

    def pipeline(self, commands):
        self.send(*commands)
        return [self.read() for _ in commands]

    def read(self):
        """The next reply; raises EOFError once the connection is closed."""
        line = self.lines.readline()
        if not line:
            raise EOFError
        mark, text = chr(line[0]), line[1:-2]
        if mark == ":":
            return int(text)
        if mark in "+-,_" or text == b"-1":
            return mark, text.decode()
        if mark in "$=":
            content = self.lines.read(int(text) + 2)[:-2]
        else:
            content = [self.read() for _ in range(int(text) * (2 if mark == "%" else 1))]
        return content if mark in "$*" else (mark, content)


OK = ("+", "OK")
NIL = ("$", "-1")


def error_of(reply):
    """The text of an error reply, or "" for any other."""
    return reply[1] if isinstance(reply, tuple) and reply[0] == "-" else ""

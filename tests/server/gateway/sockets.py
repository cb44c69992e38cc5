"""Talks to the HTTP service over raw sockets."""

import socket
from contextlib import suppress

from tests.processes.nodes import HOST, Process, until
from tests.server.gateway.web import Web

HTTP = ("--http-port", "0")


def alone(nodes, *options: str) -> tuple[Process, Web]:
    process = nodes.start(0, "--founders", "1", *HTTP, *options)
    web = Web.of(process)
    until(lambda: web("GET", "/readyz").status == 200, 60, "the node is ready")
    return process, web


def connect(web: Web, data: bytes = b"") -> socket.socket:
    """A connection with a small receive buffer."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    connection.settimeout(30)
    connection.connect((HOST, web.port))
    connection.sendall(data)
    return connection


def read_all(connection: socket.socket) -> bytes:
    received = bytearray()
    with connection, suppress(ConnectionResetError):
        while data := connection.recv(65_536):
            received += data
    return bytes(received)


def head(line: str, *headers: str) -> bytes:
    return "\r\n".join([f"{line} HTTP/1.1", "host: localhost", *headers, "", ""]).encode()

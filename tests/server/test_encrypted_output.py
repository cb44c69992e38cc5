"""Output that waits for a TLS connection is encrypted a part at a time."""

import ssl
import tracemalloc
from random import Random
from unittest.mock import Mock

import pytest

from dynacache.cli import main
from dynacache.config import NetworkConfig
from dynacache.errors import TlsFailed
from dynacache.server.transport import Transport
from tests.common.tls.sessions import connect, load
from tests.server.pairs import never, pair, quiet

LARGE = Random(0).randbytes(4_000_000)


class Link:
    def __init__(self, folder):
        self.transport = Transport(NetworkConfig(port=0), never, quiet)
        self.connection, self.socket = pair(self.transport)
        self.reader, self.connection.tls = connect(load(folder), ssl.create_default_context(cafile=folder / "ca.pem"))
        self.received = bytearray()

    def send(self, data):
        self.transport.send(self.connection, data)

    def read(self):
        """Read a little, and return False if there was nothing."""
        self.transport.flush(self.connection)
        assert self.connection.output_bytes == sum(map(len, self.connection.output))
        try:
            data = self.socket.recv(70_000)
        except BlockingIOError:
            return False
        self.received += self.reader.decrypt(data)
        return bool(data)

    def read_all(self):
        while self.read():
            pass
        assert not self.connection.output
        return self.received


@pytest.fixture
def link(tmp_path):
    assert main(["tls", "init", "cache1", "--directory", str(tmp_path)]) == 0
    link = Link(tmp_path)
    yield link
    link.socket.close()
    link.transport.close_everything()


def test_output_arrives_whole_and_in_order(link):
    random = Random(1)
    pieces = [random.randbytes(random.choice([0, 0, 1, 900, 2**17, 2**17 + 1, 500_000])) for _ in range(100)]
    for piece in pieces:
        link.send(piece)
        for _ in range(random.choice([0, 0, 1, 9])):
            link.read()
    assert link.read_all() == b"".join(pieces)


def test_a_large_record_is_not_copied(link):
    tracemalloc.start()
    try:
        link.send(LARGE)
        link.send(LARGE)
        while link.read():
            link.received.clear()
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < len(LARGE) / 4


@pytest.mark.parametrize("has_dialect", [False, True])
@pytest.mark.parametrize("has_reader_ended", [False, True])
def test_waiting_output_is_sent_before_the_connection_closes(link, has_dialect, has_reader_ended):
    link.send(LARGE)
    link.send(b"end")
    if has_reader_ended:
        link.connection.tls.decrypt(link.reader.goodbye())
    if has_dialect:
        link.connection.dialect = Mock()
    link.transport.close(link.connection)
    assert link.read_all() == LARGE + b"end"
    assert link.reader.is_closed == has_dialect


def test_a_failed_session_sends_its_alert_instead_of_the_waiting_output(link):
    link.send(LARGE)
    with pytest.raises(TlsFailed):
        link.connection.tls.decrypt(b"\x17\x03\x03\x00\x20" + bytes(32))
    with pytest.raises(TlsFailed, match="bad record mac"):
        link.read_all()
    assert LARGE.startswith(link.received)

"""Loads TLS settings and connects two sessions in memory."""

from dynacache.common.tls.identity import NodeTls
from dynacache.common.tls.session import TlsSession
from dynacache.config import TlsConfig


def load(folder, host="cache1", name="cache1", key=None, **options):
    files = (str(folder / each) for each in (f"{name}.pem", key or f"{name}-key.pem", "ca.pem"))
    return NodeTls.load(TlsConfig(*files, **options), host)


def connect(node, context, host="cache1"):
    client, server = TlsSession(context, host), node.accept()
    for _ in range(3):
        server.decrypt(client.outgoing())
        client.decrypt(server.outgoing())
    return client, server

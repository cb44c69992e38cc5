"""A client with TLS and a credential gets direct reads too."""

from dynacache import Client
from dynacache.cli.bench.credentials import temporary_credentials
from dynacache.config import TlsConfig
from tests.processes.nodes import HOST, until
from tests.server.threaded import threaded


def test_a_read_over_tls_takes_no_turn():
    with (
        temporary_credentials() as files,
        threaded(
            1, {"secret_file": files.secret_file}, tls=TlsConfig(cert=files.cert, key=files.key, ca=files.ca)
        ) as cluster,
        Client(f"{HOST}:{cluster.port('native')}", timeout=60, **files.tls_client) as cache,
    ):
        cache.set("key", "value", ttl=900)
        statistics = cluster.servers[0].loop.statistics

        def reads_without_a_turn():  # a timer may take one at any time
            turns = statistics().turns
            assert cache.get("key") == "value"
            return statistics().turns == turns

        until(reads_without_a_turn, 30, "a read takes no turn")

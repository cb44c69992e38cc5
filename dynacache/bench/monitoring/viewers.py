"""The HTTP requests of one open dashboard and of a Prometheus server."""

import contextlib
import http.client
import json
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import attrs

from dynacache.harness.processes import Child, StartFailed

__all__ = ["SCRAPE_INTERVAL_S", "Viewers", "http_address"]

SCRAPE_INTERVAL_S = 5
_TIMEOUT_S = 10.0


def http_address(child: Child) -> str:
    """Read from a node's log where it serves HTTP."""
    lines = child.log.read_text(encoding="utf-8").splitlines()
    url: str = next(json.loads(line)["url"] for line in lines if '"http.listening"' in line)
    return urlsplit(url).netloc


@attrs.define(eq=False)
class Viewers:
    """Polls the first node's snapshot every second, and scrapes each node every `SCRAPE_INTERVAL_S` seconds."""

    addresses: Sequence[str]
    requests: Counter[str] = attrs.field(factory=Counter, init=False)
    _second: int = attrs.field(default=0, init=False)
    """Continues from one round to the next, so that short rounds get their share of scrapes."""

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Send requests while the block runs. Raises StartFailed if one of them failed."""
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(self._watch, stop)
            try:
                yield
            finally:
                stop.set()
        future.result()

    def _watch(self, stop: threading.Event) -> None:
        with contextlib.ExitStack() as stack:
            opened = (http.client.HTTPConnection(address, timeout=_TIMEOUT_S) for address in self.addresses)
            connections = [stack.enter_context(contextlib.closing(each)) for each in opened]
            while True:
                self._get(connections[0], "/api/v1/cluster")
                for connection in connections[self._second % SCRAPE_INTERVAL_S :: SCRAPE_INTERVAL_S]:
                    self._get(connection, "/metrics")
                self._second += 1
                if stop.wait(1.0):
                    return

    def _get(self, connection: http.client.HTTPConnection, path: str) -> None:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            raise StartFailed(f"GET {path} failed: {error}") from error
        if response.status != http.HTTPStatus.OK:
            raise StartFailed(f"GET {path} failed with status {response.status}")
        self.requests[path] += 1

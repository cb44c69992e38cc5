"""The ``http`` section."""

import attrs

from dynacache.common.parsing import parse_host
from dynacache.errors import InvalidOption


def _host(text: str) -> str:
    return parse_host(text, "http.host") if text else ""


def _secret(text: str) -> str:
    """Drop the whitespace that no header can carry. A blank secret stays, so that it opens nothing."""
    return text.strip() or text


@attrs.frozen
class HttpConfig:
    """The HTTP API, metrics and dashboard."""

    port: int | None = None
    """Port to serve HTTP on; 0 picks a free one. HTTP is off unless this is set."""

    host: str = attrs.field(default="", converter=_host)
    """Address to serve HTTP on; ``network.host`` if empty."""

    secret: str = attrs.field(default="", repr=False, converter=_secret)
    """Bearer token that HTTP clients must send; ``network.secret`` if empty. Without either, only loopback addresses
    are allowed.
    """

    body_limit_bytes: int = 2 * 1024 * 1024
    """Maximum size of a request body."""

    connection_limit: int = 10_000
    """Maximum HTTP connections. Further ones get status 503 and are closed, but can use probes and monitoring."""

    client_timeout_s: float = 10.0
    """Time allowed for a client to finish the headers of a request, send a body, or read more of a response."""

    idle_timeout_s: float = 75.0
    """Close a connection after it has been idle this long. ``http.client_timeout_s`` applies instead if it is
    shorter and connections run short.
    """

    def __attrs_post_init__(self) -> None:
        """Check ranges."""
        if self.port is not None and not 0 <= self.port <= 65_535:
            raise InvalidOption(f"http.port: got {self.port}, expected a number between 0 and 65535")
        for name in ("body_limit_bytes", "connection_limit", "client_timeout_s", "idle_timeout_s"):
            if not getattr(self, name) > 0:
                raise InvalidOption(f"http.{name}: got {getattr(self, name)}, expected more than 0")
